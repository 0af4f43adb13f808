// The search of the site. It runs as a web worker in place of the theme's, and answers the same messages.
//
// The theme's own search takes `--force` for "without force", finds no "upgrade" for "upgrading", and lets the "a" of a question
// match every word that begins with it. This one ranks the sections of the manual with BM25. A name such as `rotate-key` or
// `IsthmusQuorumLost` is found both whole and by its parts.

const MESSAGE = { setup: 0, ready: 1, query: 2, result: 3 };
// Words, and names that consist of several.
const NAME = /[\p{L}\p{N}]+(?:[-_.][\p{L}\p{N}]+)*/gu;
const BETWEEN_PARTS = /[-_.]|(?<=[\p{Ll}\p{N}])(?=\p{Lu})|(?<=\p{Lu})(?=\p{Lu}\p{Ll}{2})/u;
const STOP_WORDS = new Set(
  "a an and are can do does for how i in is it my of on or the to what when where which why with".split(" "),
);
// What a term adds to the score if it is in the heading of a section or in the title of its page. The text adds at most 2.2.
const HEADING_WEIGHT = 2;
const TITLE_WEIGHT = 1.5;
// The part of the score that a term gets for a longer word that begins with it.
const PREFIX_WEIGHT = 0.3;
// The factor of a section that has the words of the query exactly as they were typed, such as a command or a message.
const PHRASE_FACTOR = 2;
// The usual constants of BM25: how soon repetitions stop counting, and how much a long section is penalised.
const SATURATION = 1.2;
const LENGTH_PENALTY = 0.5;
const MAX_PAGES = 40;
const MAX_SECTIONS_OF_PAGE = 5;
const EXCERPT_LENGTH = 260;

// For each term, its weight in each section that has it.
const index = new Map();
const sections = new Map();

// Removes English endings, so that "rotate", "rotating" and "rotation" are one term, as are "retry" and "retries".
function stem(word) {
  return word
    .toLowerCase()
    .replace(/(?<=..)ie[sd]$/, "y")
    .replace(/(?<=..[^su])s$/, "")
    .replace(/(?<=...)(ing|ed)$|(?<=...t)ion$/, "")
    .replace(/(?<=...)e$/, "")
    .replace(/(?<=..)([a-z])\1$/, "$1");
}

// Returns the terms of a text. A name yields its parts, and itself without separators, so "take-over" finds "takeover".
function termsOf(text) {
  return (text.match(NAME) ?? []).flatMap((name) => {
    const parts = name.split(BETWEEN_PARTS);
    return (parts.length > 1 ? [parts.join(""), ...parts] : parts).map(stem);
  });
}

// Returns the text of some HTML from the theme's index.
function plain(html) {
  const entities = { lt: "<", gt: ">", amp: "&", quot: '"', "#x27": "'" };
  return html
    .replace(/<\/?(code|sub|sup)>/g, "")
    .replace(/<[^>]*>/g, " ")
    .replace(/&(lt|gt|amp|quot|#x27);/g, (_, name) => entities[name]);
}

function pageOf(section) {
  return sections.get(section.location.split("#")[0]) ?? section;
}

function addWeight(term, section, weight) {
  if (!index.has(term)) index.set(term, new Map());
  const weights = index.get(term);
  weights.set(section, (weights.get(section) ?? 0) + weight);
}

function buildIndex(documents) {
  for (const { location, title, text, boost = 1 } of documents) {
    sections.set(location, { location, title: plain(title), text: plain(text), boost });
  }
  const all = [...sections.values()];
  const usualLength = all.reduce((sum, section) => sum + section.text.length, 0) / all.length;
  for (const section of all) {
    const counts = new Map();
    for (const term of termsOf(section.text)) counts.set(term, (counts.get(term) ?? 0) + 1);
    const damping = SATURATION * (1 - LENGTH_PENALTY + (LENGTH_PENALTY * section.text.length) / usualLength);
    for (const [term, count] of counts) addWeight(term, section, (count * (SATURATION + 1)) / (count + damping));
    for (const term of new Set(termsOf(section.title))) addWeight(term, section, HEADING_WEIGHT);
    // The name of a page's file counts as a part of its title.
    const page = pageOf(section);
    const title = `${page.title} ${page.location.replace(/.*\/|\.html$/g, "")}`;
    for (const term of new Set(termsOf(title))) addWeight(term, section, TITLE_WEIGHT);
  }
}

// Returns the score of each section for one term. A rare term counts more. The last word of a query may be unfinished.
function scoresOf(term, mayBeUnfinished) {
  const weights = new Map(index.get(term));
  if (mayBeUnfinished && term.length >= 3) {
    for (const [longer, others] of index) {
      if (!longer.startsWith(term)) continue;
      for (const [section, weight] of others) {
        weights.set(section, Math.max(weights.get(section) ?? 0, weight * PREFIX_WEIGHT));
      }
    }
  }
  const rarity = Math.log(1 + sections.size / (index.get(term) ?? weights).size);
  return [...weights].map(([section, weight]) => [section, weight * rarity]);
}

// Returns a text as HTML, with the words marked that have one of the terms.
function marked(text, isWanted) {
  const escaped = (part) => part.replace(/&/g, "&amp;").replace(/</g, "&lt;");
  const parts = text.split(new RegExp(`(${NAME.source})`, "u"));
  return parts.map((part, at) => (at % 2 && isWanted(part) ? `<mark>${part}</mark>` : escaped(part))).join("");
}

// Returns the part of a text that begins shortly before the first word with most of the terms.
function excerpt(text, countTerms) {
  let best = { count: 0, at: 0 };
  for (const word of text.matchAll(NAME)) {
    const count = countTerms(word[0]);
    if (count > best.count) best = { count, at: word.index };
  }
  const start = best.at < 80 ? 0 : text.lastIndexOf(" ", best.at - 60) + 1;
  const end = text.indexOf(" ", start + EXCERPT_LENGTH);
  return (start > 0 ? "… " : "") + (end < 0 ? text.slice(start) : `${text.slice(start, end)} …`);
}

// Returns the best pages. Each is a list of its best sections, which includes the head of the page.
function search(query) {
  const words = query.match(NAME) ?? [];
  const meaningful = words.filter((word) => !STOP_WORDS.has(word.toLowerCase()));
  const wanted = meaningful.length > 0 ? meaningful : words;
  const terms = new Set(wanted.flatMap(termsOf));
  const unfinished = termsOf(wanted.at(-1) ?? "")[0];

  const hits = new Map();
  for (const term of terms) {
    for (const [section, score] of scoresOf(term, term === unfinished)) {
      const hit = hits.get(section) ?? { sum: 0, count: 0 };
      hits.set(section, { sum: hit.sum + score, count: hit.count + 1 });
    }
  }
  // A section with all the terms comes before one that repeats a single term.
  const phrase = terms.size > 1 ? query.trim().toLowerCase() : undefined;
  const ranked = [...hits].map(([section, { sum, count }]) => {
    const hasPhrase = phrase && `${section.title} ${section.text}`.toLowerCase().includes(phrase);
    return { section, score: sum * count * section.boost * (hasPhrase ? PHRASE_FACTOR : 1) };
  });
  const pages = new Map();
  for (const hit of ranked.sort((one, other) => other.score - one.score)) {
    const page = pageOf(hit.section);
    if (!pages.has(page)) pages.set(page, []);
    pages.get(page).push(hit);
  }

  const countTerms = (word) => termsOf(word).filter((term) => terms.has(term)).length;
  const item = ({ section, score }) => ({
    location: section.location,
    title: marked(section.title, countTerms),
    text: score > 0 ? `<p>${marked(excerpt(section.text, countTerms), countTerms)}</p>` : "",
    score,
    // The theme marks these words on the page that the reader opens.
    terms: Object.fromEntries(wanted.map((word) => [word, true])),
  });
  return [...pages].slice(0, MAX_PAGES).map(([page, all]) => {
    const best = all.slice(0, MAX_SECTIONS_OF_PAGE);
    if (!best.some((hit) => hit.section === page)) best.push({ section: page, score: 0 });
    return best.map(item);
  });
}

addEventListener("message", ({ data: { type, data } }) => {
  if (type === MESSAGE.setup) {
    buildIndex(data.docs);
    postMessage({ type: MESSAGE.ready });
  } else if (type === MESSAGE.query) {
    postMessage({ type: MESSAGE.result, data: { items: search(data) } });
  }
});
