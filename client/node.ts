// The entry point of `waypost/node`, which extends the client with direct links, file-based
// identities, and peer discovery that does not need the edge.

export { identitiesIn } from './core/identity/identities.ts'
export type {
  FindPeersOptions,
  MappingStatus,
  NodeOptions,
  NodePeer,
  NodeStatus,
  PeerFinder,
  PeerSource,
  Transport,
} from './features/node/index.ts'
export { createClient, findPeers, nodeStatus } from './features/node/index.ts'
