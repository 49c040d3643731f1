// Mailboxes: messages for peers that are offline.

import { MAILBOX_SETTINGS } from '../../protocol/mail/mailbox/config.ts'
import type { EdgeFeature } from '../core/feature.ts'
import { envelopeRoutes } from './envelope-routes.ts'
import { mailboxRoutes } from './mailbox-routes.ts'

export type { MailboxStub } from './admission.ts'
export { mailboxQuery, OWNER, ownMailbox } from './admission.ts'

export const mail: EdgeFeature = {
  name: 'mail',
  objects: { MAILBOXES: 'RelayMailbox' },
  settings: MAILBOX_SETTINGS,
  routes: { ...mailboxRoutes, ...envelopeRoutes },
}
