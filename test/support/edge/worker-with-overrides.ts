// The whole edge, with the overrides of limit-overrides.ts, for tools that need an entry file.

import { allowLimitOverrides } from '../servers/limit-overrides.ts'

allowLimitOverrides()

export {
  AgreementLog,
  BackendMember,
  CompatObject,
  DhtShard,
  DocumentLog,
  default,
  HopDirectory,
  RelayMailbox,
  ServiceObject,
  SignalingRoom,
  TopicRelay,
  TunnelInbox,
} from '../../../workers/index.ts'
