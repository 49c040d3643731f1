// The name of a mailbox's Durable Object. It is made of the network and the owner's id, and the object reads both from it.
// The mailboxes of further devices end with their slot (device-list.ts).

import { isNetworkName } from '../../core/base/names.ts'
import { isPeerId, type PeerId, parsePeerId, peerIdText } from '../../core/identity/peer-id.ts'

export interface MailboxPlace {
  readonly network: string
  /** The id of the mailbox, 32 bytes. */
  readonly id: Uint8Array
}

/** Each network has its own objects. A network name contains no slash, so the first slash ends it. */
export function mailboxObjectName(network: string, id: Uint8Array | PeerId, slot = 0): string {
  return `${network}/${typeof id === 'string' ? id : peerIdText(id)}${slot === 0 ? '' : `#${slot}`}`
}

/** Returns undefined for other names, such as the object that the health route asks. */
export function placeOf(name: string | null | undefined): MailboxPlace | undefined {
  const [network = '', id = '', ...more] = (name ?? '').replace(/#\d+$/, '').split('/')
  if (!isNetworkName(network) || !isPeerId(id) || more.length > 0) return undefined
  return { network, id: parsePeerId(id) }
}
