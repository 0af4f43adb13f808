//! One cluster at a time serves a service, whatever users and machines do.

mod cluster;
mod history;
mod state;
mod steps;
mod world;

use stateright::{Model, Property};

use self::{
    cluster::Fault,
    history::Breach,
    state::State,
    steps::Step::{self, *},
    world::World,
};
use crate::{EAST, EUROPE, WEST, extra_steps, name, violation};

/// The steps that cost something. Repairs and the exchange of statements are free.
const BUDGET: u8 = 1;

struct OneWriter {
    start: World,
}

impl Model for OneWriter {
    type State = State;
    type Action = Step;

    fn init_states(&self) -> Vec<State> {
        vec![self.start.clone().into()]
    }

    fn actions(&self, State(world): &State, steps: &mut Vec<Step>) {
        steps.extend(Step::all().filter(|step| step.is_free() || world.budget > 0));
    }

    fn next_state(&self, State(world): &State, step: Step) -> Option<State> {
        let mut next = world.after(step)?;
        next.budget -= u8::from(!step.is_free());
        Some(next.into())
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always("only a switchover moves it", |_, State(world): &State| {
                world.history.breach != Some(Breach::Moved)
            }),
            Property::always("no second writer opens", |_, State(world): &State| {
                world.history.breach != Some(Breach::SecondWriter)
            }),
            Property::always("only a command ends the mode", |_, State(world): &State| {
                world.history.breach != Some(Breach::Forgotten)
            }),
            Property::always("the serving rival stays", |_, State(world): &State| {
                world.history.breach != Some(Breach::Displaced)
            }),
            Property::always("the invisible is not dead", |_, State(world): &State| {
                world.history.breach != Some(Breach::Usurped)
            }),
            Property::always("a healed mesh opens", |_, State(world): &State| {
                !world.is_healed() || world.opens_one_cluster()
            }),
        ]
    }
}

/// Returns a violation after these steps, each of which the mesh has had time to digest.
fn explore(mut world: World, story: &[Step], budget: u8) -> Option<String> {
    for step in story {
        world = world.after(*step).unwrap_or_else(|| panic!("{step:?} is not possible in {story:?}")).settled();
    }
    violation(OneWriter { start: World { budget, ..world } })
}

fn assert_holds(world: World, story: &[Step]) {
    assert_eq!(explore(world, story, BUDGET + extra_steps()), None, "after {story:?}");
}

const SWITCHED: &[Step] = &[Switch(EAST, WEST), Release(WEST)];
const FORCED: &[Step] = &[Kill(EAST), Force(WEST), Release(WEST)];

/// West has the greater term, and east the later command.
fn forced_twice() -> Vec<Step> {
    [&[Cut(EUROPE)], FORCED, &[Force(WEST), Kill(WEST), Start(EAST), Force(EAST), Release(EAST)]].concat()
}

#[test]
fn from_the_first_policy() {
    assert_holds(World::new(None), &[]);
}

#[test]
fn with_new_standbys() {
    assert_holds(World::with_one_server(None), &[]);
}

#[test]
fn after_a_planned_switchover() {
    assert_holds(World::serving(None), SWITCHED);
}

#[test]
fn after_a_forced_switchover() {
    assert_holds(World::serving(None), FORCED);
}

#[test]
fn a_rebuilt_cluster_that_is_forced_before_it_has_heard_of_the_others_reports_the_conflict() {
    let forced = FORCED.iter().fold(World::serving(None), |world, step| world.after(*step).unwrap().settled());
    let steps = [Rebuild(WEST), Join(WEST), Force(WEST), Release(WEST)];
    let world = steps.iter().fold(forced, |world, step| world.after(*step).unwrap()).settled();
    assert_eq!(world.open_members(), [WEST]);
    assert_eq!(world.clusters[WEST].arbiter.decision().unwrap().overruled, Some(name(EAST)));
}

#[test]
fn after_a_takeover() {
    assert_holds(World::serving(None), &[FORCED, &[TakeOver(EAST)]].concat());
}

#[test]
fn with_a_forced_switchover_that_the_others_have_not_heard_of() {
    assert_holds(World::serving(None), &[Cut(WEST), Force(WEST), Release(WEST)]);
}

#[test]
fn a_forced_switchover_overtakes_a_planned_one_that_did_not_know_of_it() {
    let steps = [
        Cut(WEST),
        Force(WEST),
        Release(WEST),
        Switch(EAST, EUROPE),
        Release(EUROPE),
        Kill(WEST),
        Start(WEST),
        Heal(WEST),
    ];
    let world = steps.iter().fold(World::serving(None), |world, step| world.after(*step).unwrap().settled());
    assert_eq!(world.open_members(), [WEST]);
    assert_eq!(world.history.breach, None);
}

#[test]
fn after_a_reinstall_during_such_a_switchover() {
    assert_holds(World::serving(None), &[Cut(WEST), Force(WEST), Release(WEST), Uninstall]);
}

#[test]
fn a_rebuilt_majority_does_not_open_beside_an_active_cluster_that_has_lost_its_service() {
    let story = [Cut(WEST), Force(WEST), Release(WEST), Uninstall];
    let forced = story.iter().fold(World::serving(None), |world, step| world.after(*step).unwrap().settled());
    let steps = [Rebuild(EAST), Join(EAST), Rebuild(EUROPE), Join(EUROPE), Exchange, Heal(WEST)];
    let world = steps.iter().fold(forced, |world, step| world.after(*step).unwrap()).settled();
    assert_eq!(world.open_members(), [WEST]);
}

#[test]
fn the_old_cluster_stays_closed_if_only_a_member_without_the_service_remembers_the_switchover() {
    let story = [Cut(WEST), Force(WEST), Release(WEST), Uninstall];
    let forced = story.iter().fold(World::serving(None), |world, step| world.after(*step).unwrap().settled());
    let steps = [Kill(EAST), Heal(WEST), Exchange, Start(EAST), Rebuild(WEST), Join(WEST)];
    let world = steps.iter().fold(forced, |world, step| world.after(*step).unwrap()).settled();
    assert!(world.open_members().is_empty());
}

#[test]
fn after_two_forced_switchovers_that_did_not_know_of_each_other() {
    assert_holds(World::serving(None), &forced_twice());
}

#[test]
fn with_a_manager_that_fences() {
    assert_holds(World::with_manager(), &[]);
}

#[test]
fn a_manager_is_followed_once_the_old_cluster_is_dead() {
    let after =
        |steps: &[Step]| steps.iter().fold(World::with_manager(), |world, step| world.after(*step).unwrap().settled());
    assert_eq!(after(&[Kill(EAST), Promote(WEST)]).open_members(), [WEST]);
    assert_eq!(after(&[Pause(EAST), Promote(WEST)]).open_members(), [EAST]);
    assert_eq!(after(&[Cut(WEST), Promote(WEST)]).open_members(), [EAST]);
}

#[test]
fn a_running_active_cluster_needs_no_other_cluster() {
    let steps = [Kill(WEST), Kill(EUROPE), RestartControl(EAST), RestartProxy(EAST)];
    let world = steps.iter().fold(World::serving(None), |world, step| world.after(*step).unwrap().settled());
    assert_eq!(world.open_members(), [EAST]);
}

#[test]
fn the_faults_of_the_last_release_are_found() {
    let without_east = [FORCED, &[TakeOver(EAST)]].concat();
    for (world, story) in [
        (World::with_one_server(Some(Fault::PolicyWritesRecord)), &[][..]),
        (World::serving(Some(Fault::GreatestRecordWins)), &forced_twice()),
        (World::serving(Some(Fault::RecordEndsWithPolicy)), SWITCHED),
        (World::serving(Some(Fault::SilenceIsConsent)), &without_east),
    ] {
        let fault = world.fault;
        // Free steps are enough for these cases, but for the removal of the chart.
        let found = explore(world, story, u8::from(fault == Some(Fault::RecordEndsWithPolicy)));
        println!("{fault:?}: {found:?}");
        assert!(found.is_some(), "{fault:?} is not found");
    }
}
