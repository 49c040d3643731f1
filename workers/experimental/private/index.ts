// The edge's part in private messaging, which hides who talks to whom by sending each message
// through a chain of peers, called *hops*. The edge keeps a directory of the hops, and mailboxes
// for private messages. The packets that hops forward never pass through these HTTP routes.

import { PRIVATE_SETTINGS } from '../../../protocol/experimental/private/settings.ts'
import type { EdgeFeature } from '../../core/feature.ts'
import { directoryRoutes } from './directory-routes.ts'
import { privateMailboxRoutes } from './mailbox-routes.ts'

export const privateRoutes: EdgeFeature = {
  name: 'private',
  objects: { HOP_DIRECTORIES: 'HopDirectory' },
  settings: PRIVATE_SETTINGS,
  routes: { ...directoryRoutes, ...privateMailboxRoutes },
}
