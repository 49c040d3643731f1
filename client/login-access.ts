// Emits the `access` event of a client that was connected with `auth`, when the login handler
// grants something that the user was missing. The handler's answer is called a *grant*.
//
// The client asks for a new grant when `backend.revoke()` reaches one of its sockets. A user who
// has been refused may have no socket left, so the client then keeps one in a *waiting room*.

import { matches, RIGHTS } from '../protocol/core/access/access.ts'
import type { LoginGrant } from '../protocol/core/access/login.ts'
import { loadCode } from './core/base/lazy-code.ts'
import type { WaypostClient } from './core/client.ts'
import type { LoginSession } from './core/edge/login-session.ts'

export function followAccess(client: WaypostClient, session: LoginSession): void {
  const { edges, failures } = client.parts
  const { tokens } = session
  let previousGrant = session.grant
  /** Our latest stay in the waiting room, which is aborted once it is over. */
  let stay: AbortController | undefined

  function enterOrLeaveWaitingRoom(): void {
    // The edge admits nobody to a room without this right, not even to a waiting room.
    const mayJoin = matches(session.grant?.rights, 'join')

    if (!tokens.hasRefusals || !mayJoin) {
      stay?.abort()
    } else if (stay === undefined || stay.signal.aborted) {
      stay = new AbortController()
      stayInWaitingRoom(client, stay).catch(failures.reporter('waiting for access'))
    }
  }

  tokens.setRefusalListener(enterOrLeaveWaitingRoom)
  enterOrLeaveWaitingRoom() // A request may have been refused already.

  session.addGrantListener((grant) => {
    // Only what was refused counts. Each retry fetches a grant, so if any new name counted, a
    // handler whose lists keep changing would make the application retry without end.
    const isReadmitted = tokens.dropRefusalsCoveredBy(grant)
    const hasNewRight = previousGrant !== undefined && addsRight(grant, previousGrant)
    previousGrant = grant

    enterOrLeaveWaitingRoom()

    if (isReadmitted || hasNewRight) {
      edges.forgetDenials()
      client.listeners.emit('access')
    }
  })
}

async function stayInWaitingRoom(client: WaypostClient, stay: AbortController): Promise<void> {
  const isWanted = () => !stay.signal.aborted && !client.isClosed
  const { enterWaitingRoom } = await loadCode(() => import('./waiting-room.ts'), {
    retryWhile: isWanted,
  })

  if (isWanted()) {
    const room = enterWaitingRoom(client.api, { onClosed: () => stay.abort() })
    stay.signal.addEventListener('abort', () => room.leave())
  }
}

function addsRight(grant: LoginGrant, previous: LoginGrant): boolean {
  return RIGHTS.some((right) => matches(grant.rights, right) && !matches(previous.rights, right))
}
