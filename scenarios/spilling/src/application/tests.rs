//! The generator keeps its ranges, the verdict catches wrong answers, and the product holds on a few seeds.

use super::{
    generate,
    model::{Application, Protocol},
    outcome::{Outcome, outcomes},
    report::{HARM, INNOCENT, NAMED, NEAR_ORACLE},
    trial::{Trial, Truth},
    verdict::{Reading, Verdict},
};
use crate::trial::Way;

fn application_with(is_wanted: impl Fn(&Application) -> bool) -> Application {
    (1..1000).map(generate::application).find(is_wanted).unwrap()
}

fn reading(at: f64, service: &str) -> Reading {
    Reading { at, headline: Some(service.into()), warning: Some(service.into()) }
}

/// Returns the truth about a service whose requests all meet the fault.
fn one_request_every(seconds: f64) -> Truth {
    let times: Vec<_> = (1..200).map(|number| f64::from(number) * seconds).collect();
    Truth { requests: times.clone(), harmed: times }
}

#[test]
fn applications_have_5_to_15_services_with_a_tenth_to_50_requests_a_second() {
    for application in (1..1000).map(generate::application) {
        let services = &application.services[1..];
        assert!((5..=15).contains(&services.len()), "{application}");
        assert!(services.iter().all(|service| (0.099..50.001).contains(&service.rate())), "{application}");
        assert!(services.iter().any(|service| service.protocol == Protocol::Tcp), "{application}");
    }
}

#[test]
fn pages_succeed_without_a_new_fault_despite_an_old_one() {
    let application = application_with(|application| {
        let has_errors = application.services.iter().any(|service| service.errors > 0.0);
        application.fault.is_none() && application.old_fault.is_some() && !has_errors
    });
    for way in [Way::Isthmus, Way::Never, Way::Oracle] {
        assert!(Trial::new(&application, way).score().pages > 99.0, "{application}");
    }
}

#[test]
fn the_fault_must_be_named_within_a_minute_or_ten_requests() {
    let application = application_with(|application| application.fault.is_some());
    let faulty = application.name(application.fault.unwrap().service);
    let is_in_time = |truth, at| Verdict::new(&application, &truth, &[reading(at, &faulty)]).is_named_in_time();
    assert_eq!(is_in_time(one_request_every(1.0), 60.0), Some(true));
    assert_eq!(is_in_time(one_request_every(1.0), 61.0), Some(false));
    assert_eq!(is_in_time(one_request_every(10.0), 106.0), Some(true));
    assert_eq!(is_in_time(one_request_every(10.0), 107.0), Some(false));
    assert_eq!(is_in_time(Truth::default(), 1.0), None);
}

#[test]
fn one_reading_blames_an_innocent_service_and_the_old_fault_misleads_only_after_the_deadline() {
    let application = application_with(|application| application.fault.is_some() && application.old_fault.is_some());
    let old = application.name(application.old_fault.unwrap().service);
    let innocent = |reading| Verdict::new(&application, &one_request_every(1.0), &[reading]).innocent;
    assert_eq!(innocent(reading(1.0, "shop/other")), Some("shop/other".into()));
    assert_eq!(innocent(reading(60.0, &old)), None);
    assert_eq!(innocent(reading(61.0, &old)), Some(old.clone()));
}

#[test]
fn a_recording_may_miss_a_limit_only_where_its_simulation_does_and_only_by_a_little_more() {
    let named_in_20 = |count: usize| -> Vec<Outcome> {
        let outcome = |number| {
            let application = application_with(|application| application.fault.is_some());
            let faulty = application.name(application.fault.unwrap().service);
            let at = if number < count { 1.0 } else { 61.0 };
            let verdict = Verdict::new(&application, &one_request_every(1.0), &[reading(at, &faulty)]);
            Outcome { application, verdict: Some(verdict), scores: None }
        };
        (0..20).map(outcome).collect()
    };
    let miss = |recorded, simulated| NAMED.miss(&named_in_20(recorded), Some(&named_in_20(simulated)));
    assert_eq!(miss(17, 20), None);
    assert_eq!(miss(16, 17).unwrap(), "the figure \"named\" is 80.0 %, and must be at least 85.0 %");
    assert_eq!(miss(13, 15), None);
    assert_eq!(miss(12, 15).unwrap(), "the figure \"named\" is 60.0 %, and must be at least 65.0 %");
}

/// So few applications show only a gross regression. The suite `applications` has the real limits.
#[test]
fn the_status_names_the_fault_and_pages_succeed_in_generated_applications() {
    let outcomes = outcomes(1..25, None).unwrap();
    assert!(NAMED.share(&outcomes).percent() >= 75.0, "{}", NAMED.describe(&outcomes));
    assert!(INNOCENT.share(&outcomes).percent() <= 10.0, "{}", INNOCENT.describe(&outcomes));
    assert!(NEAR_ORACLE.share(&outcomes).percent() >= 60.0, "{}", NEAR_ORACLE.describe(&outcomes));
    assert!(HARM.is_met(&outcomes), "{}", HARM.describe(&outcomes));
}
