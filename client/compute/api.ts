// The types of `waypost/compute`.

import type { CallOptions, Closable, Contact, On, Transfer } from '../core/index.ts'

export interface ComputeOptions {
  /** Starts a Web Worker whose script calls `serve`. Without it, this page computes no tasks, but can hand some out. */
  readonly worker?: () => Worker
  /** How many workers run at most. They start when tasks come. Default: half of the processor's cores. */
  readonly workers?: number
}

export interface Compute extends Closable {
  /** The other tabs of the room that have opened compute. */
  readonly peers: readonly ComputePeer[]
  /**
   * Averages with the peers that call it within 2 s, with the same name, length and compression. The default is made for training, and
   * scales outliers down: 1, 2 and 9 give 1.67. `compress: false` gives the exact mean.
   * A peer that joins later gets the group's average, and counts from its second call.
   */
  average(
    vector: Float32Array | readonly number[],
    options?: AverageOptions,
  ): Promise<Float32Array<ArrayBuffer>>
  /**
   * Runs the task of this name for each input, in the workers of all peers. Resolves to the results, in the order of the inputs.
   * It times out when no result has arrived for 30 seconds. For slower tasks pass `timeoutMs`, which limits the whole call instead.
   */
  map<Result = unknown>(
    inputs: readonly unknown[],
    task: string,
    options?: MapOptions<Result>,
  ): Promise<Result[]>
  /** Stores up to four million values, and resolves to their CID. Three other peers then have them, or all if there are fewer. */
  save(vector: Float32Array | readonly number[], options?: CallOptions): Promise<string>
  /** Rejects with `not-found` while all peers that hold the checkpoint are away. */
  load(cid: string, options?: Transfer): Promise<Float32Array<ArrayBuffer>>
  readonly on: On<ComputeEvents>
}

export interface ComputePeer extends Contact {
  /** As in `room.peers`. */
  readonly connectionId: string
  /** 0 if the peer computes no tasks. */
  readonly workers: number
}

export interface AverageOptions extends CallOptions {
  /** Tells vectors apart, such as two models. Calls with different names can run at the same time. */
  readonly name?: string
  /** 'int8', the default, sends a quarter of the bytes and resists malicious peers. 'top' sends a fiftieth. `false` gives the exact mean. */
  readonly compress?: 'int8' | 'top' | false
}

export interface MapOptions<Result = unknown> extends Transfer {
  /** How many peers must return the same result, unless our own worker computed it. 1 trusts all peers. Default: 2. */
  readonly copies?: number
  /** Keeps results on this device until the job is done. After a reload, the same call goes on. It needs an `identity`. */
  readonly job?: string
  /** Called as results come, in any order. If a peer is caught lying, its results are replaced, and this is called again for them. */
  readonly onResult?: (result: Result, info: ResultInfo) => void
}

export interface ResultInfo {
  /** Of the input. */
  readonly index: number
  /** Undefined if our own worker computed it, or if it is from before a reload. */
  readonly from: ComputePeer | undefined
}

export interface ComputeEvents {
  /** A call of `average` is about to resolve. */
  round(round: Round): void
  /** A peer has opened or closed compute. */
  peers(peers: readonly ComputePeer[]): void
  /** A peer returned a wrong result, and gets no more tasks of this call. If all peers do, the task is not deterministic. */
  mismatch(info: { readonly from: ComputePeer; readonly task: string; readonly index: number }): void
}

export interface Round {
  readonly name: string
  /** The same on all peers of the group. */
  readonly number: number
  /** The size of the group, this tab included. */
  readonly peers: number
  /** Bytes of values that this tab sent. */
  readonly bytes: number
  /** The time of the call, with the wait for the other peers. */
  readonly ms: number
  /** An exact mean goes round a ring if that avoids slow relays. */
  readonly schedule: 'butterfly' | 'ring'
}
