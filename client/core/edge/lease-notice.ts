// An edge that checks its users keeps each socket open only for a limited time, its *lease*. It
// announces each renewal with a *notice* on that socket, the text `renew LEASE_ID DELAY_MS`. This
// file reads the notice, and loads the code that does the renewing (lease-renewal.ts).

import { loadCode } from '../base/lazy-code.ts'
import type { Edges } from './edges.ts'
import type { LeasedSocket } from './lease-renewal.ts'

export async function followLeaseNotice(
  notice: string,
  edges: Edges,
  socket: LeasedSocket,
): Promise<void> {
  const [, leaseId = '', delayText] = notice.split(' ')
  const delayMs = Number(delayText) || 0

  // If the edge wants a renewal at once, the user's rights may have changed.
  if (delayMs === 0) {
    edges.events.emit('accessInDoubt')
  }

  // The download is retried until this renewal is cancelled, so a failure needs no handling here.
  const isWanted = () => !socket.signal.aborted
  const download = loadCode(() => import('./lease-renewal.ts'), { retryWhile: isWanted })
  const code = await download.catch(() => undefined)
  if (isWanted()) {
    code?.scheduleRenewal(leaseId, delayMs, socket)
  }
}
