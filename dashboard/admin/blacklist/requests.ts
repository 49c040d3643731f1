// Requests that add a peer to the blacklist or remove it.

import { DAY_MS, HOUR_MS } from '../../../protocol/core/base/units.ts'
import { make } from '../../dom.ts'
import { requestJson } from '../../edge/request.ts'

export type { Listing } from '../../../protocol/admin/blacklist/machine.ts'

const DURATIONS = {
  '1 hour': HOUR_MS,
  '1 day': DAY_MS,
  '1 week': 7 * DAY_MS,
  '30 days': 30 * DAY_MS,
  Permanent: 0,
}

/**
 * Returns a select whose value is the duration of a ban in milliseconds, or 0 for a permanent ban.
 */
export function durationSelect(id: string): HTMLSelectElement {
  return make(
    'select',
    { id },
    ...Object.entries(DURATIONS).map(([label, ms]) => new Option(label, `${ms}`)),
  )
}

export function banPeer(network: string, id: string, forMs: number, reason = 'admin', note = '') {
  const body = {
    network,
    id,
    reason,
    ...(forMs > 0 && { untilMs: Date.now() + forMs }),
    ...(note && { note }),
  }
  return requestJson('network/blacklist', { method: 'POST', body })
}

export function unbanPeer(network: string, id: string) {
  return requestJson(`network/blacklist/${encodeURIComponent(id)}`, { method: 'DELETE', network })
}
