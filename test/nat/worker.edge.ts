// The lab's edge. It serves the dashboard, and lets a run override its limits.

export { default } from '../dashboard/worker.edge.ts'
export {
  AgreementLog,
  BackendMember,
  CompatObject,
  DhtShard,
  DocumentLog,
  HopDirectory,
  RelayMailbox,
  ServiceObject,
  SignalingRoom,
  TopicRelay,
  TunnelInbox,
} from '../support/edge/worker-with-overrides.ts'
