// The entry point of `waypost/node`, which adds direct links, file-based identities and peer discovery without the edge to the
// client.

export { identitiesIn } from './core/identity/identity-manager.ts'
export type {
  FindPeersOptions,
  MappingStatus,
  NodeOptions,
  NodePeer,
  NodeStatus,
  PeerFinder,
  PeerSource,
  Transport,
} from './node/index.ts'
export { connect, findPeers, nodeStatus } from './node/index.ts'
