// The entry point of `waypost/dag`. A DAG is a shared log whose entries, the
// *vertices*, are signed changes that refer to earlier ones. The members of an agreement append
// vertices without waiting for a vote. The *validators*, which are the members who vote, then make
// them final in batches, so that everyone applies them in the same order. Each batch is one
// decision of the agreement, and is called a *checkpoint*.

export type {
  NetworkNode,
  TopologyChange,
} from '../../../protocol/features/dag/network-state.ts'
export type {
  AppendOptions,
  AppendResult,
  Dag,
  DagEvents,
  DagOptions,
  FinalVertex,
  NetworkState,
  NetworkStateOptions,
  VerifiedVertex,
  Vertex,
} from './api.ts'
export { openNetworkState } from './network-state.ts'
export { openDag } from './open-dag.ts'
export { verifyVertex } from './vertices.ts'
