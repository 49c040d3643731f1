// Mailboxes: messages for peers that are offline.

import { PUSH_SETTINGS } from '../../protocol/mail/push.ts'
import type { EdgeFeature } from '../core/feature.ts'
import { devices, eraseMailboxes } from './devices.ts'
import { envelopeRoutes } from './envelope-routes.ts'
import { withDeviceCheck } from './mailbox-objects.ts'
import { mailboxRoutes, pushRoutes } from './mailbox-routes.ts'

export type { MailboxStub } from './mailbox-objects.ts'

const routes = Object.entries({ ...mailboxRoutes, ...envelopeRoutes, ...pushRoutes })

export const mail: EdgeFeature = {
  name: 'mail',
  objects: { MAILBOXES: 'RelayMailbox' },
  devices,
  eraseIdentity: eraseMailboxes,
  settings: PUSH_SETTINGS,
  routes: Object.fromEntries(routes.map(([name, route]) => [name, withDeviceCheck(route)])),
}
