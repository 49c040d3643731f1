// The entry point of `waypost/dag`. A DAG is a shared log to which the members of an agreement
// append changes, without waiting for a vote. An author signs its appends in *vertices*, which
// refer to earlier ones. The *validators*, which are the members who vote, then make them final in
// batches, so that everyone applies them in the same order. Each batch is one decision of the
// agreement, and is called a *checkpoint*.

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
