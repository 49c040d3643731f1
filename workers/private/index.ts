// Private routes at the edge: the hop directory and the mailboxes. Cells never pass through these routes.

import { PRIVATE_SETTINGS } from '../../protocol/private/settings.ts'
import type { EdgeFeature } from '../core/feature.ts'
import { directoryRoutes } from './directory-routes.ts'
import { privateMailRoutes } from './mailbox-routes.ts'

export const privateRoutes: EdgeFeature = {
  name: 'private',
  settings: PRIVATE_SETTINGS,
  routes: { ...directoryRoutes, ...privateMailRoutes },
}
