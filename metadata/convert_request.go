package metadata

import pb "github.com/sextantdisk/sextant/metadata/metadatapb"

// These conversions are for callers that invoke a server's handlers directly, as the simulator does.

// HeartbeatToPB returns the request that Client.Heartbeat sends.
func HeartbeatToPB(h Heartbeat) *pb.HeartbeatRequest { return heartbeatToPB(h) }

// HeartbeatReplyFromPB decodes the reply to a heartbeat. Error kind: Invalid.
func HeartbeatReplyFromPB(p *pb.HeartbeatReply) (HeartbeatReply, error) {
	return heartbeatReplyFromPB(p)
}

// LeaseReportToPB returns the request that Client.RenewLease sends.
func LeaseReportToPB(r LeaseReport) *pb.RenewLeaseRequest { return leaseReportToPB(r) }
