// The whole edge and a PartyKit room in one Worker, for stale-sockets.client.test.ts.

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
} from '../../../workers/index.ts'
export { Chat, default } from '../../features/compat/parties/worker.edge.ts'
