// What the hosts of the outbox and the inbox share while their tab is the leader.

import type { FeatureHost } from '../core/index.ts'
import type { Users } from '../users/index.ts'
import type { DeviceLinks } from './device-links.ts'
import type { DeviceDirectory } from './devices.ts'
import type { EnvelopeWriter } from './envelope-writer.ts'
import type { MailServers } from './mailboxes.ts'
import type { MailState } from './state.ts'
import type { FromLeader } from './tab-messages.ts'
import type { UserLookups } from './user-lookups.ts'

export interface LeaderContext {
  readonly host: FeatureHost
  /** This client's view of the user directory. */
  readonly account: Users
  /** Wraps `account` for the lookups whose callers must stay in order. */
  readonly users: UserLookups
  readonly state: MailState
  readonly directory: DeviceDirectory
  readonly writer: EnvelopeWriter
  readonly links: DeviceLinks
  servers(): MailServers
  /** Notifies all tabs, including this one. */
  announce(message: FromLeader): void
  /** Starts background work once all changes so far are on disk, and reports it if it fails. */
  startAfterCommit(work: () => Promise<unknown>): void
}
