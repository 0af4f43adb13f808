//! The answers of the observer in the types of earlier releases.
#![allow(deprecated)]

use isthmus_dashboard::{
    Error,
    api::{Range, Scenario, Service, ServiceDetail, Simulation},
};

use crate::observe::Observer;

#[doc(hidden)]
impl Observer {
    /// Returns [`Observer::overview`] in the types of 0.4.0.
    pub async fn mesh(&self, range: Range) -> Result<isthmus_dashboard::api::Mesh, Error> {
        self.overview(range).await.map(Into::into)
    }

    /// Returns all services.
    pub async fn services(&self) -> Result<Vec<Service>, Error> {
        self.answer(|dashboard| dashboard.services().to_vec()).await
    }

    /// Returns a service with its series, routes and calls.
    pub async fn service(&self, name: String, range: Range) -> Result<ServiceDetail, Error> {
        self.service_page(name, range).await.map(|page| page.detail)
    }

    /// Predicts where requests would go.
    pub async fn simulate(&self, scenario: Scenario) -> Result<Simulation, Error> {
        self.answer(|dashboard| dashboard.simulate(scenario)).await?
    }
}
