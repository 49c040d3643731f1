// An operator *drains* an edge to make its clients move to another one. The edge tells each client
// when to leave, so that they do not all move at once. failover.ts asks for that notice.

import type { RequestTarget } from './plain-request.ts'

export type DrainNotice =
  | { readonly kind: 'stay' }
  | { readonly kind: 'leaveNow' }
  | { readonly kind: 'leaveLater'; readonly delayMs: number }

export const STAY: DrainNotice = { kind: 'stay' }

/** Never rejects. If the edge is down, we stay, and its next health check detects that. */
export async function fetchDrainNotice(
  edge: RequestTarget,
  signal: AbortSignal,
): Promise<DrainNotice> {
  try {
    const response = await fetch(edge.urlOf('v1/drain'), { signal })
    const { leaveInMs } = await response.json()
    if (typeof leaveInMs !== 'number' || leaveInMs < 0) {
      return STAY
    }

    return leaveInMs === 0 ? { kind: 'leaveNow' } : { kind: 'leaveLater', delayMs: leaveInMs }
  } catch {
    return STAY
  }
}
