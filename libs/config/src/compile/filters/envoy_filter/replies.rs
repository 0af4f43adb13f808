//! Translates direct responses, and `local_reply_config`, which changes the responses that a proxy makes itself.

use isthmus_mesh::model::{
    DirectResponse,
    filter::{Action, BodyFormat, ReplyMapper},
};

use super::{
    headers,
    node::{Node, Translated},
};

pub(super) fn direct(written: &Node<'_>) -> Translated<Action> {
    let body = written.at("body.inline_string").text_or("")?.into_bytes();
    Ok(Action::Respond(DirectResponse { status: status(&written.get("status"))?, body }))
}

pub(super) fn mappers(config: &Node<'_>) -> Translated<Vec<Action>> {
    let format = config.get("body_format").optional(body_format)?;
    let mut mappers = config.get("mappers").each(|written| {
        let mut mapper = ReplyMapper {
            status: written.get("status_code").optional(status)?,
            body: written.at("body.inline_string").optional(Node::text)?,
            format: written.get("body_format_override").optional(body_format)?.or_else(|| format.clone()),
            headers: headers::of_reply(&written.get("headers_to_add"))?,
            ..ReplyMapper::default()
        };
        restrict(&mut mapper, &written.get("filter"))?;
        Ok(mapper)
    })?;
    if format.is_some() {
        mappers.push(ReplyMapper { format, ..ReplyMapper::default() });
    }
    Ok(mappers.into_iter().map(Box::new).map(Action::MapReply).collect())
}

/// Adds the conditions of an `AccessLogFilter`.
fn restrict(mapper: &mut ReplyMapper, filter: &Node<'_>) -> Translated<()> {
    mapper.statuses.extend(filter.at("status_code_filter.comparison").optional(|comparison| {
        comparison.get("value").ignore(&["runtime_key"]);
        let value = comparison.at("value.default_value").number()?;
        comparison.get("op").choice(&[("EQ", value..=value), ("GE", value..=u16::MAX), ("LE", 0..=value)])
    })?);
    if mapper.flags.is_none() {
        mapper.flags = filter.get("response_flag_filter").optional(|flags| flags.get("flags").each(Node::text))?;
    }
    filter.at("and_filter.filters").each(|inner| restrict(mapper, inner)).map(drop)
}

fn status(written: &Node<'_>) -> Translated<u16> {
    match written.number()? {
        status @ 200..600 => Ok(status),
        _ => written.refuse("write a status from 200 to 599"),
    }
}

fn body_format(written: &Node<'_>) -> Translated<(BodyFormat, String)> {
    let (format, content_type) = match written.get("json_format").whole() {
        serde_json::Value::Object(json) => (json.try_into().map(BodyFormat::Json), "application/json"),
        _ => {
            let text = written.get("text_format").or(written.at("text_format_source.inline_string")).text()?;
            (text.try_into().map(BodyFormat::Text), "text/plain")
        }
    };
    let content_type = written.get("content_type").text_or(content_type)?.replace(char::is_control, "");
    let format = format.or_else(|reason| written.refuse(reason))?;
    let checked = match &format {
        BodyFormat::Text(text) => text.check_names(),
        BodyFormat::Json(json) => json.check_names(),
    };
    checked.or_else(|reason| written.refuse(reason))?;
    Ok((format, content_type))
}
