// What the outbox and the inbox share. They run in the *leader*, the one tab of this device that
// stores mail.

import type { FeatureHost } from '../core/index.ts'
import type { Users } from '../users/index.ts'
import type { DeviceLists } from './device-lists.ts'
import type { EnvelopeWriter } from './envelope-writer.ts'
import type { ReachableEdges } from './mailboxes.ts'
import type { MailState } from './state.ts'
import type { FromLeader } from './tab-messages.ts'
import type { UserLookups } from './user-lookups.ts'

export interface LeaderContext {
  readonly host: FeatureHost
  /** The feature `users`, which knows the keys of other users. */
  readonly users: Users
  /** Wraps `users` for the lookups whose callers must stay in order. */
  readonly userLookups: UserLookups
  /** Our keys and sessions, and the storage. */
  readonly state: MailState
  /** Knows which devices each peer has. */
  readonly deviceLists: DeviceLists
  /** Puts mail into the mailboxes of peers. */
  readonly writer: EnvelopeWriter
  edges(): ReachableEdges
  /** Notifies all tabs, including this one. */
  announce(message: FromLeader): void
  /** Reports the work if it fails, and lets a closing client wait for it. */
  startInBackground(work: Promise<unknown>): void
  /** Does the same, but starts the work only once all changes so far are on disk. */
  startAfterCommit(work: () => Promise<unknown>): void
}
