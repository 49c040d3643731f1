// Mail as a feature: delivers messages to peers that are away.

import { peerIdText } from '../../protocol/core/identity/peer-id.ts'
import { hostOf, type Waypost } from '../core/index.ts'
import { routerOf } from './channel-router.ts'
import type { MailStatus } from './mail.ts'

export type { MailStatus }

declare module '../core/index.ts' {
  interface FeatureStatus {
    /** Undefined if the identity is not kept. */
    readonly mail?: MailStatus
  }
}

/** Only a kept identity has mail, because peers could not answer another one. Its mailbox opens at once: messages may be in it. */
export async function openMail(waypost: Waypost): Promise<void> {
  const host = hostOf(waypost, 'mail')
  if (!host.isPersistent) return
  const router = routerOf(host)
  try {
    const { Mail } = await import('./mail.ts')
    const mail = new Mail(host)
    host.showStatus(() => mail.status)
    host.onClose(() => mail.close())
  } catch (error) {
    router.problem = error
    throw error
  }
}

/** Resolves to the id by which the edge knows the mailbox of this device. */
export async function deviceOf(waypost: Waypost): Promise<string> {
  const { openDeviceId } = await import('./mail.ts')
  return peerIdText(await openDeviceId(hostOf(waypost, 'mail')))
}
