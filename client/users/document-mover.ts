// How the feature `documents` takes part when a user replaces their identity. The users feature
// cannot import it, so `replaceIdentity()` is given a function of this type.

import type { Waypost } from '../core/index.ts'
import type { OpenIdentity } from '../core/internals.ts'

/**
 * Moves the user's documents to the new identity. It runs while the old identity still works, and
 * before the edge's directory of users has heard of the new one.
 * @hidden
 */
export type DocumentMover = (oldClient: Waypost, newIdentity: OpenIdentity) => Promise<PreparedMove>

/** @hidden */
export interface PreparedMove {
  /** The URLs of the documents that could not be moved. */
  readonly lost: string[]
  /** The URLs of the documents that have moved, but whose keys an admin has yet to change. */
  readonly unrotated: string[]
  /** Does the steps that need a client of the new identity, once the directory has accepted it. */
  finish(newClient: Waypost): Promise<void>
}
