// The whole edge and a PartyKit room in one Worker, for stale-sockets.client.test.ts.

export {
  AgreementLog,
  Bookkeeper,
  ConnectionCounter,
  DhtShard,
  DocumentLog,
  NetworkRegistry,
  PeerjsShard,
  RelayMailbox,
  SignalingRoom,
  TopicRegistry,
  TopicRelay,
  Tracker,
  TunnelInbox,
  YWebrtcHub,
  YWebsocketRoom,
} from '../../workers/index.ts'
export { Chat, default } from '../parties/worker.edge.ts'
