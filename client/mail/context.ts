// What the parts of mail share: those that run in every tab, and those that run in the leader.

import type { PeerId } from '../../protocol/core/identity/peer-id.ts'
import type { FeatureHost } from '../core/index.ts'
import type { RouterPort } from '../core/internals.ts'
import type { Users } from '../users/index.ts'
import type { MailState } from './keys/state.ts'
import type { Mailboxes } from './mailboxes/mailboxes.ts'
import type { DeviceLists } from './sending/device-lists.ts'
import type { EnvelopeWriter } from './sending/envelope-writer.ts'
import type { MailTabs } from './tabs/channel.ts'
import type { FromLeader, ToLeader } from './tabs/messages.ts'
import type { UserLookups } from './user-lookups.ts'

interface CommonContext {
  readonly host: FeatureHost
  /** The feature `users`, which knows the keys of other users. */
  readonly users: Users
  /** Wraps `users` for the lookups whose callers must stay in order. */
  readonly userLookups: UserLookups
}

export interface TabContext extends CommonContext {
  /** Gives access to the application's channels in this tab. */
  readonly channels: RouterPort
  /** Reaches the other tabs of this device. */
  readonly tabs: MailTabs
  /** Sends a message to the leader, which may be this tab. */
  toLeader(message: ToLeader): void
}

export interface LeaderContext extends CommonContext {
  /** Our keys and sessions, and the storage. */
  readonly state: MailState
  /** Our own mailboxes, and through them the edges. */
  readonly mailboxes: Mailboxes
  /** Knows which devices each peer has. */
  readonly deviceLists: DeviceLists
  /** Puts mail into the mailboxes of peers. */
  readonly writer: EnvelopeWriter
  /** Notifies all tabs, including this one. */
  announce(message: FromLeader): void
  isBlocked(peer: PeerId): Promise<boolean>
  /** The leader's state in memory may be wrong, so this leader must be discarded. */
  onFatalError(problem: unknown): void
  /**
   * Starts a request once all changes so far are on disk. Reports it if it fails, and lets a
   * closing client wait for it.
   */
  startAfterCommit(request: () => Promise<unknown>): void
}
