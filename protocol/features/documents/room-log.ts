// What the application's server gets when it reads a room's document.

import type { LogPosition } from './entry.ts'

export interface DocumentLog {
  /** The decrypted checkpoint and entries. Any of them may be malformed or harmful. */
  readonly updates: readonly Uint8Array[]
  /** Set if the caller should merge these updates into a checkpoint. */
  readonly checkpointRequest?: CheckpointRequest
}

/** The state of the log when it was read. */
export interface CheckpointRequest {
  /** The position in the log of the checkpoint to replace, or 0 if there is none yet. */
  readonly base: number
  readonly position: LogPosition
  /** The version of the document's list of members. */
  readonly aclVersion: number
}
