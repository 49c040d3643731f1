// The entry point of `waypost/mail`.

import type { Feature } from '../core/index.ts'
import type { MailStatus } from './mail.ts'

export type { MailStatus }

declare module '../core/index.ts' {
  interface FeatureStatus {
    /** Undefined unless the identity is persistent. */
    readonly mail?: MailStatus
  }
}

/**
 * Delivers the messages of `waypost.channel()` to peers that are offline, and receives those that
 * were sent while this client was. It needs a persistent identity, from `auth` or `identity`.
 *
 * @example
 * const waypost = await connect('/edge', { auth: '/api/waypost', features: [mail] })
 * await waypost.channel('notes').send('See you tomorrow', { to: { userId: 'bob' } })
 */
export const mail: Feature = { name: 'mail', load: () => import('./open.ts') }
