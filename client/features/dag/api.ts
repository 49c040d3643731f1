// The public types of `waypost/dag`.
//
// A *vertex* holds one or more appends of one author, and their signature. *Validators* are the
// members of the agreement who vote, and a *checkpoint* is the state of the data after one of their decisions.

import type { NetworkNode, TopologyChange } from '../../../protocol/features/dag/network-state.ts'
import type {
  CallOptions,
  Handle,
  HandleEvents,
  HandleOptions,
  On,
  PeerId,
} from '../../host/index.ts'

/**
 * The options of `openDag()`. All members must pass the same `validate` and `apply`. Both must be
 * synchronous, and must depend on nothing but their arguments.
 */
export interface DagOptions<Value = unknown, Entry = unknown> extends HandleOptions {
  /**
   * Checks an append on its own. Unless this returns true, the append is dropped and never becomes
   * final. It may run several times for one append. By default, all are valid.
   */
  validate?(vertex: Vertex<Value>): boolean
  /**
   * Changes the data for one append, in the final order. To decline an append that conflicts with an
   * earlier one, return false without changing anything. It also runs on copies of the data for
   * proposals that may lose, so it must have no other effect.
   */
  // biome-ignore lint/suspicious/noConfusingVoidType: a function that accepts every append returns nothing
  apply?(vertex: Vertex<Value>, data: Map<string, Entry>): boolean | void
  /**
   * How long after a decision this member collects appends for the next one, in milliseconds. A
   * longer time means fewer decisions. An append to an idle DAG does not wait. Default: 150.
   */
  readonly batchMs?: number
}

/**
 * A directed acyclic graph of signed changes, which an agreement puts into one final order.
 * `openDag()` returns it.
 */
export interface Dag<Value = unknown, Entry = unknown> extends Handle {
  /** Resolves to this handle once it has caught up with the newest decision. */
  readonly ready: Promise<Dag<Value, Entry>>
  /**
   * The state that results from running `apply` on all final appends. Each checkpoint produces a
   * new map.
   */
  readonly data: ReadonlyMap<string, Entry>
  /**
   * Sends a change to the validators, and resolves when it is final. You need not wait before you
   * append the next one, and appends that follow each other closely share a vertex. The promise has
   * the append's `id` at once.
   *
   * After a `timeout`, the append may still become final. Call `append` again with its `id` to learn
   * the outcome. All calls with one id take effect at most once, even across tabs and reloads.
   *
   * @throws {WaypostError} `declined` if it has lost a conflict, `rejected` if it is invalid,
   * `queue-full` if this member has too many pending appends, and `not-found` if the id is so old
   * that the DAG has forgotten its outcome.
   * @example
   * const appending = dag.append('12A')
   * await appending.catch(() => dag.append('12A', { id: appending.id }))
   */
  append(value: Value, options?: AppendOptions): Promise<AppendResult> & Pick<AppendResult, 'id'>
  readonly on: On<DagEvents<Value>>
}

/** The options of `dag.append()`. */
export interface AppendOptions extends CallOptions {
  /** The id of an earlier append by this member, which this call repeats. Pass the same value. */
  readonly id?: string
}

/** An append that is final, and was accepted. */
export interface AppendResult {
  readonly id: string
  /** The checkpoint that made it final. */
  readonly checkpoint: number
  /**
   * A proof for `verifyVertex`. It is undefined if this tab has skipped that checkpoint, has been
   * reloaded since, or no longer keeps its vertices.
   */
  readonly proof: Uint8Array<ArrayBuffer> | undefined
}

/** The events of a DAG. */
export interface DagEvents<Value = unknown> extends HandleEvents {
  /**
   * A valid append has arrived, with all the ancestors of its vertex. It is not final yet, and
   * validators see pending appends in different orders. Other members get this event only for their
   * own. An append that is signed again causes it again.
   */
  vertex(vertex: Vertex<Value>): void
  /** An append has become final. All members get these events once, and in the same order. */
  final(vertex: FinalVertex<Value>): void
  /**
   * A decision has made appends final, and replaced `data`. If `isSkipped` is true, this client got
   * only the resulting `data`, and no `final` events.
   */
  checkpoint(checkpoint: { readonly number: number; readonly isSkipped: boolean }): void
}

/** One append, and the vertex of the graph that carries it. */
export interface Vertex<Value = unknown> {
  /** The id of the append. The author chooses it, so another author could use the same one. */
  readonly id: string
  /**
   * The name of its vertex, which is derived from a hash. Appends that were signed together have
   * the same `vertexId`, `parents` and `time`. One that is signed again keeps only its `id`.
   */
  readonly vertexId: string
  /**
   * The `vertexId`s of up to eight earlier vertices that its author knew. These are the edges of
   * the graph. A parent may be from before you opened the DAG, or may have expired.
   */
  readonly parents: readonly string[]
  readonly author: PeerId
  readonly value: Value
  /** The time on the author's clock, which may be wrong. */
  readonly time: Date
}

/** An append with its position in the final order, as returned by `verifyVertex()`. */
export interface VerifiedVertex<Value = unknown> extends Vertex<Value> {
  /**
   * The checkpoint that made the append final. Together with `index`, it is the append's position
   * in the final order.
   */
  readonly checkpoint: number
  readonly index: number
  /** False if the append has lost a conflict. */
  readonly isAccepted: boolean
}

/** An append that has become final, with the proof of that. */
export interface FinalVertex<Value = unknown> extends VerifiedVertex<Value> {
  /**
   * A proof that anyone can check offline with `verifyVertex`. It contains the whole vertex, and so
   * reveals the other appends in that.
   */
  readonly proof: Uint8Array<ArrayBuffer>
}

/** The options of `openNetworkState()`. */
export interface NetworkStateOptions extends HandleOptions {
  /** What this node offers, such as `['relay', 'gpu']`. Up to about 900 bytes. */
  readonly capabilities?: readonly string[]
}

/**
 * A DAG of topology changes. Its `data` maps the id of each node to that node's capabilities and
 * links.
 */
export interface NetworkState extends Omit<Dag<TopologyChange, NetworkNode>, 'append' | 'ready'> {
  /** Resolves to this handle once it has caught up with the newest decision. */
  readonly ready: Promise<NetworkState>
  /** Reports that this node is leaving, waits until that is final, and closes the handle. */
  leave(options?: CallOptions): Promise<void>
}
