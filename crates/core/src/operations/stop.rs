//! `CanStop`: reports whether every Raft group keeps its majority if a broker or a rack stops.

use tidelog_proto::v1::{CanStopRequest, CanStopResponse, Error, StopRisk};
use tidelog_types::{BrokerId, RaftGroupId};

use crate::auth::{Operation, Resource};
use crate::cluster::Cluster;
use crate::replicas::quorums::{StopCheck, check_everywhere, check_local, stopping};
use crate::request::{topic_name, unknown_broker};
use crate::security::audit::changes::Change;
use crate::{Session, invalid, limits};

impl Session {
    pub(crate) async fn handle_can_stop(
        &self,
        request: CanStopRequest,
    ) -> Result<CanStopResponse, Error> {
        self.authorize(Operation::Describe, Resource::Cluster)?;
        let cluster = self.core.cluster()?;
        let reservation = &self.core.stop_reservation;
        let is_change = request.reserve || request.release;
        if !self.may_forward() && is_change {
            return Ok(reservation
                .admit(&cluster, &request)
                .map(|reason| reserved(&request, reason))
                .unwrap_or_default());
        }
        if !self.may_forward() {
            let found = check_local(&cluster, &stopping(&cluster, &request)).await;
            let led = found.led.iter().map(|group| group.to_bytes().to_vec().into()).collect();
            return Ok(CanStopResponse { led, ..response(&cluster, &request, &found, usize::MAX) });
        }
        let caught_up = cluster.refresh().await;
        check_exists(&cluster, &request)?;
        let is_admin = request.release && self.is_allowed(Operation::Alter, Resource::Cluster);
        let owner = if is_admin { String::new() } else { format!("{:?}", self.caller().principal) };
        let request = CanStopRequest { owner, ..request };
        if request.release {
            return self.release_stop(&cluster, &request).await;
        }
        let refusal = match is_change {
            true => reservation.admit_everywhere(&cluster, &request).await?,
            false => reservation.admit(&cluster, &request),
        };
        if let Some(reason) = refusal {
            return Ok(reserved(&request, reason));
        }
        let request = CanStopRequest { reserve: false, ..request };
        let found = check_everywhere(&cluster, &request, caught_up).await;
        Ok(response(&cluster, &request, &found, limits::HEALTH_PARTITIONS_MAX))
    }

    async fn release_stop(
        &self,
        cluster: &Cluster,
        request: &CanStopRequest,
    ) -> Result<CanStopResponse, Error> {
        let release = async {
            if self.core.stop_reservation.admit_everywhere(cluster, request).await?.is_some() {
                self.authorize(Operation::Alter, Resource::Cluster)?;
            }
            Ok(CanStopResponse::default())
        };
        self.audited([Change::cluster("ReleaseStop", subject(request))], release).await
    }
}

fn check_exists(cluster: &Cluster, request: &CanStopRequest) -> Result<(), Error> {
    let (machine, broker) = (cluster.machine(), BrokerId(request.broker_id));
    let racks = machine.racks();
    match request.rack.as_str() {
        "" if machine.broker(broker).is_none() => Err(unknown_broker(&machine, broker)),
        rack if rack.is_empty() || racks.contains(rack) => Ok(()),
        rack => Err(invalid(format!("no broker is in rack {rack:.100}: the racks are {racks:?}"))),
    }
}

fn subject(request: &CanStopRequest) -> String {
    match request.rack.as_str() {
        "" => format!("broker {}", request.broker_id),
        rack => format!("rack {rack:?}"),
    }
}

/// The response while another broker has a reservation. Older clients decide by the risks.
fn reserved(request: &CanStopRequest, reason: String) -> CanStopResponse {
    CanStopResponse {
        summary: format!("{} cannot stop while another broker is stopping", subject(request)),
        risks: vec![StopRisk { reason, ..StopRisk::default() }],
        risk_count: 1,
        is_reserved: true,
        rack: request.rack.clone(),
        ..CanStopResponse::default()
    }
}

fn response(
    cluster: &Cluster,
    request: &CanStopRequest,
    found: &StopCheck,
    most: usize,
) -> CanStopResponse {
    let machine = cluster.machine();
    let risk = |(group, reason): (&RaftGroupId, &String)| StopRisk {
        topic: topic_name(&machine, *group),
        partition: group.partition.0,
        reason: reason.clone(),
    };
    let (risks, groups) = (found.risks.len(), found.led.len());
    let subject = subject(request);
    let summary = match risks {
        0 => {
            format!("{subject} can stop: {groups} Raft groups keep their majority without it")
        }
        1 => format!("{subject} cannot stop: 1 Raft group would lose its majority"),
        _ => format!("{subject} cannot stop: {risks} Raft groups would lose their majority"),
    };
    CanStopResponse {
        is_reserved: false,
        can_stop: risks == 0,
        summary,
        risks: found.risks.iter().take(most).map(risk).collect(),
        risk_count: risks as u32,
        led: Vec::new(),
        rack: request.rack.clone(),
    }
}
