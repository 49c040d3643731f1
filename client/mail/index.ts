// Mail as a feature: delivers messages to peers that are away.

import { peerIdText } from '../../protocol/core/identity/peer-id.ts'
import type { Waypost } from '../core/api/types.ts'
import { hostOf } from '../core/features/feature-registry.ts'
import type { MailStatus } from './mail.ts'

export type { MailStatus }

declare module '../core/types.ts' {
  interface FeatureStatus {
    /** Undefined if the identity is not kept. */
    readonly mail?: MailStatus
  }
}

/** Only a kept identity has mail, because peers could not answer another one. Its mailbox opens at once: messages may be in it. */
export async function openMail(waypost: Waypost): Promise<void> {
  const host = hostOf(waypost, 'mail')
  if (!host.isKept) return
  const { Mail } = await import('./mail.ts')
  const mail = new Mail(host)
  host.showStatus(() => mail.status)
  host.onClose(() => mail.close())
}

/** Resolves to the id by which the edge knows the mailbox of this device. */
export async function deviceOf(waypost: Waypost): Promise<string> {
  const { openDeviceId } = await import('./mail.ts')
  return peerIdText(await openDeviceId(hostOf(waypost, 'mail')))
}
