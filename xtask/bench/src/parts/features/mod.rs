//! Times each feature through each interface, at a usual size and at ten times that. A cost that grows although its response does
//! not shows a scan of the store.

mod acme;
mod calls;
mod clients;
mod cost;
mod files;
mod reports;
mod requests;
mod reviews;
mod store;
mod waiting;

use cost::Cost;
use store::Store;

use crate::Plan;
use crate::lab::Lab;
use crate::parts::front_door::raise_connection_limit;
use crate::table::Row;

const GROWTH: usize = 10;

pub(crate) fn run(lab: &Lab, plan: &Plan) -> Result<Vec<Row>, String> {
    raise_connection_limit()?;
    let usual = measure(lab, plan, plan.usual_services)?;
    let large = measure(lab, plan, GROWTH * plan.usual_services)?;

    let mut rows: Vec<_> = usual.iter().zip(&large).map(|(usual, large)| cost::row(usual, large)).collect();
    rows.extend(files::run(lab, plan)?);
    Ok(rows)
}

/// All other sizes are multiples of `services`.
fn measure(lab: &Lab, plan: &Plan, services: usize) -> Result<Vec<Cost>, String> {
    let lab = lab.nested(&format!("features-{services}"), &lab.kenger)?;
    let mut costs = with_store(&lab, plan, services)?;
    costs.extend(reports::measure(&lab.nested("reports", &lab.kenger)?, plan, 2 * services)?);
    costs.extend(calls::measure(&lab.nested("calls", &lab.kenger)?, services)?);
    costs.extend(acme::measure(&lab.nested("acme", &lab.kenger)?, services.div_ceil(10))?);
    Ok(costs)
}

fn with_store(lab: &Lab, plan: &Plan, services: usize) -> Result<Vec<Cost>, String> {
    let store = Store::start(lab, plan, services)?;
    let mut costs = requests::measure(&store, plan)?;
    costs.extend(waiting::measure(&store, plan)?);
    costs.extend(clients::measure(&store, plan)?);
    costs.extend(reviews::measure(&store, plan)?);
    Ok(costs)
}
