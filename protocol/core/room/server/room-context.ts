// What a room's machine (machine.ts) passes to joins.ts and leaves.ts for handling one input.

import type { RoomConfig } from './config.ts'
import type { ConnectedMembers } from './connected-members.ts'
import type { MemberDirectory, RoomEffect } from './host-interface.ts'
import type { PeerBuckets } from './peer-buckets.ts'
import type { RoomState } from './room-state.ts'

export interface RoomContext {
  /** What the Durable Object knows about each socket. Only effects change it. */
  readonly directory: MemberDirectory
  /** The directory's members, without those that this input has already removed. */
  readonly connected: ConnectedMembers
  /** The room's log and its reconnecting members. */
  readonly state: RoomState
  readonly config: RoomConfig
  /**
   * In a hidden room in which peers choose neighbours, the edge puts this many bytes about each
   * member's location in front of its metadata (../origin.ts). Otherwise 0.
   */
  readonly originBytes: number
  /** Limits how many bytes of the log are replayed to each peer. */
  readonly replayBudget: PeerBuckets
  readonly nowMs: number
  emit(effect: RoomEffect): void
}
