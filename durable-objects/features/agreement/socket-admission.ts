// Identifies a peer that connects to an agreement's object, and decides whether its socket fits.

import { PEER_SOCKETS_MAX } from '../../../protocol/features/agreement/limits.ts'
import { CALLER_HEADER, type Caller } from '../../../protocol/features/agreement/log-object.ts'
import type { LeasedSockets } from '../../core/sockets/leased-sockets.ts'
import type { Upgrade } from '../../core/sockets/upgrade.ts'
import { readUserId } from './room-bans.ts'
import type { StoredLog } from './stored-log.ts'

/** Once an agreement has this many sockets, only members may connect. */
const AGREEMENT_SOCKETS_MAX = 1_000
/** A client whose socket closes with this code tries again later. */
export const PLEASE_RECONNECT = 'edge-busy'

/** Who is at the other end of a socket. */
export interface PeerAttachment extends Omit<Caller, 'pass'> {
  readonly userId: string | undefined
}

/** Reads what the Worker has found out about the peer, and any pass that it has just issued. */
export function identifyPeer(upgrade: Upgrade): { attachment: PeerAttachment; newPass: string } {
  const { pass, ...verified } = JSON.parse(upgrade.headers.get(CALLER_HEADER) ?? '') as Caller
  return { attachment: { ...verified, userId: readUserId(upgrade.lease) }, newPass: pass }
}

/** Closes surplus and silent sockets, and returns true if the new one then fits the limits. */
export function tryAdmitSocket(
  sockets: LeasedSockets<PeerAttachment>,
  upgrade: Upgrade,
  peer: string,
  log: StoredLog,
): boolean {
  closeSurplusSockets(sockets, peer)
  sockets.sweep() // Closes the sockets that have stopped pinging.

  // These are the limits that all objects with sockets have.
  if (sockets.admit(upgrade.caller) !== undefined) {
    return false
  }

  const hasFreePlaces = sockets.all.size < AGREEMENT_SOCKETS_MAX
  return hasFreePlaces || log.ledger?.epoch.isMember(peer) === true
}

/** Closes the peer's oldest sockets, so that one more fits within its limit. */
function closeSurplusSockets(sockets: LeasedSockets<PeerAttachment>, peer: string): void {
  const peerSockets = [...sockets.all].filter(([, attachment]) => attachment.peer === peer)
  const surplusCount = Math.max(0, peerSockets.length + 1 - PEER_SOCKETS_MAX)

  for (const [socket] of peerSockets.slice(0, surplusCount)) {
    sockets.close(socket, PLEASE_RECONNECT)
  }
}
