// Emits the `access` event of a client that was connected with `auth`, when the login handler
// grants something that it did not grant before. The handler's answer is called a *grant*.
//
// The client asks for a new grant when `backend.revoke()` reaches one of its sockets. A user who
// has been refused may have no socket left, so the client then keeps one in a *waiting room*.

import { matches } from '../protocol/core/access/access.ts'
import type { LoginGrant } from '../protocol/core/access/login.ts'
import { loadCode } from './core/base/lazy-code.ts'
import type { WaypostClient } from './core/client.ts'
import type { LoginSession } from './core/edge/login-session.ts'

const GRANTED_LISTS = ['rooms', 'documents', 'rights'] as const

export function followAccess(client: WaypostClient, session: LoginSession): void {
  const { edges, failures } = client.parts
  let previousGrant = session.grant
  let waiting: AbortController | undefined

  session.tokens.setRefusalListener(() => {
    // The edge admits nobody to a room without this right, not even to a waiting room.
    const mayJoin = matches(session.grant?.rights, 'join')
    if (waiting === undefined && mayJoin) {
      waiting = new AbortController()
      stayInWaitingRoom(client, waiting.signal).catch(failures.reporter('waiting for access'))
    }
  })

  session.addGrantListener((grant) => {
    const hasGained = previousGrant !== undefined && grantsMore(grant, previousGrant)
    previousGrant = grant

    // If the application still lacks what it wants, its next attempt makes us wait again.
    if (hasGained || !matches(grant.rights, 'join')) {
      waiting?.abort()
      waiting = undefined
    }

    if (hasGained) {
      edges.forgetDenials()
      client.listeners.emit('access')
    }
  })
}

async function stayInWaitingRoom(client: WaypostClient, signal: AbortSignal): Promise<void> {
  const isWanted = () => !signal.aborted && !client.isClosed
  const { enterWaitingRoom } = await loadCode(() => import('./waiting-room.ts'), {
    retryWhile: isWanted,
  })

  if (isWanted()) {
    const room = enterWaitingRoom(client.api)
    signal.addEventListener('abort', () => room.leave())
  }
}

/** A list that is omitted allows everything, as the pattern `*` does. */
function grantsMore(grant: LoginGrant, previous: LoginGrant): boolean {
  return GRANTED_LISTS.some((list) => {
    const patterns: readonly string[] = grant[list] ?? ['*']
    return patterns.some((pattern) => !matches(previous[list], pattern))
  })
}
