// What the parts of mail that run in every tab share.

import type { FeatureHost } from '../core/index.ts'
import type { RouterPort } from '../core/internals.ts'
import type { PeerProbes } from './peer-probes.ts'
import type { ToLeader } from './tab-messages.ts'
import type { MailTabs } from './tabs.ts'
import type { UserLookups } from './user-lookups.ts'

export interface TabContext {
  readonly host: FeatureHost
  /** Gives access to the application's channels in this tab. */
  readonly channels: RouterPort
  readonly userLookups: UserLookups
  /** Reaches the other tabs of this device. */
  readonly tabs: MailTabs
  /** Knows which connected peers do not run mail. */
  readonly probes: PeerProbes
  /** Sends a message to the one tab that stores mail, which may be this one. */
  toLeader(message: ToLeader): void
}
