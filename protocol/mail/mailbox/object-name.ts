// The names of the Durable Objects that hold mailboxes: `network/owner` or `network/owner#slot`.
//
// The number is left out for slot 0. An object learns its network and its owner by reading its own
// name.

import { isNetworkName } from '../../core/base/names.ts'
import { isPeerId, type PeerId, peerIdText } from '../../core/identity/peer-id.ts'
import { parsePeerId } from '../../core/identity/peer-id-codec.ts'

export interface MailboxName {
  readonly network: string
  /** The 32 bytes of the owner's peer id. */
  readonly ownerId: Uint8Array
}

/** Network names cannot contain a slash, so the name can be split unambiguously. */
export function mailboxObjectName(network: string, id: Uint8Array | PeerId, slot = 0): string {
  const owner = typeof id === 'string' ? id : peerIdText(id)
  const suffix = slot === 0 ? '' : `#${slot}`

  return `${network}/${owner}${suffix}`
}

/**
 * Returns undefined if the name is not a mailbox's name, as is the case for the health check's
 * object.
 */
export function parseMailboxName(name: string | null | undefined): MailboxName | undefined {
  const withoutSlot = (name ?? '').replace(/#\d+$/, '')
  const [network = '', id = '', ...more] = withoutSlot.split('/')
  if (!isNetworkName(network) || !isPeerId(id) || more.length > 0) {
    return undefined
  }

  return { network, ownerId: parsePeerId(id) }
}
