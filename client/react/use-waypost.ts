// `useWaypost`, which keeps a client open while a component is mounted.

import { useEffect, useRef } from 'react'
import { WaypostError } from '../../protocol/core/base/errors.ts'
import type {
  ClientOptions,
  Connecting,
  LoggedInWaypost,
  SignOutOptions,
  Waypost,
} from '../index.ts'
import { connect, identities } from '../index.ts'
import type { HandleKind } from './handle-kind.ts'
import type { HandleStatus } from './types.ts'
import { useValue } from './use-events.ts'
import { useHandle } from './use-handle.ts'
import { useLoginOfOtherTabs, useReconnection } from './use-login.ts'

type EdgeUrls = string | readonly string[]

/** The clients that have closed, with the reason. */
const closedClients = new WeakMap<Waypost, WaypostError | undefined>()

/** `useHandle` opens things on a parent, as a room is opened on a client. A client has none. */
const NO_PARENT = {}

/** Tells `useHandle` how to open a client, when to render again, and what its status is. */
const clientKind: HandleKind<typeof NO_PARENT, EdgeUrls, ClientOptions, Waypost, unknown> = {
  open(_, edge, options) {
    const connecting = connect(edge, options)
    connecting.then(
      (waypost) => waypost.on('close', (error) => closedClients.set(waypost, error)),
      () => {}, // The hook reports the error.
    )

    return connecting
  },
  reportsAttempts: true, // Adds `currentAttempt` to the status.
  watch: (waypost, onChange) => [waypost.on('close', onChange), waypost.on('status', onChange)],
  read: (waypost) =>
    closedClients.has(waypost)
      ? { state: 'closed', error: closedClients.get(waypost) }
      : { state: 'connected', error: waypost.status().error },
}

/** The second result of `useWaypost`. */
export interface ClientStatus extends HandleStatus, Pick<Waypost, 'signOut'> {
  /**
   * The promise of the client. `useRoom` joins sooner with it than with the client itself. It is
   * undefined between attempts, and after the client has closed.
   */
  readonly connecting: Connecting | undefined
}

/**
 * Creates a client while the component is mounted, and closes it afterwards. Call it once, near the
 * root of your app, and pass the client down. `useStatus` tells whether the client is online.
 *
 * With `auth`, `error.code` is `signed-out` while nobody is logged in. Show your login page then,
 * and call `retry()` afterwards. The other tabs follow by themselves, as they do when the user's
 * identity is replaced or another user logs in. The hook's `signOut` also works after the client
 * has closed.
 *
 * @example
 * const [waypost, { error, retry }] = useWaypost('/edge', { auth: '/api/waypost' })
 * if (error?.code === 'signed-out') return <button onClick={retry}>I have logged in</button>
 */
export function useWaypost(
  edge: string | readonly string[] | null | undefined,
  options: ClientOptions & Required<Pick<ClientOptions, 'auth'>>,
): [LoggedInWaypost | undefined, ClientStatus]
export function useWaypost(
  edge: string | readonly string[] | null | undefined,
  options?: ClientOptions,
): [Waypost | undefined, ClientStatus]
export function useWaypost(
  edge: string | readonly string[] | null | undefined,
  options?: ClientOptions,
): [Waypost | undefined, ClientStatus] {
  const [waypost, { currentAttempt, ...rawStatus }] = useHandle(
    clientKind,
    NO_PARENT,
    edge,
    options,
  )

  // The component reads `waypost.claims` itself, so it only has to render again when they change.
  useValue(waypost, 'status', (client) => (client as LoggedInWaypost).claims)

  // `currentAttempt` is the promise that `connect` has returned in `clientKind.open`.
  const connecting = rawStatus.state === 'closed' ? undefined : (currentAttempt as Connecting)

  // When the user changes, the client closes. This opens a new one, and hides the closed state.
  const status = useReconnection(rawStatus)
  useLoginOfOtherTabs(options?.auth !== undefined, waypost, status)

  // With `auth`, only the client knows the name of the user's identity, so we sign out through it
  // even after it has closed. Without `auth`, we can fall back on the name in `options.identity`.
  const lastClient = useLastClient(waypost)
  const clientToSignOut = options?.auth ? lastClient : waypost

  const signOut: Waypost['signOut'] = async (signOutOptions) => {
    if (clientToSignOut !== undefined) {
      return clientToSignOut.signOut(signOutOptions)
    }

    return signOutWithoutClient(options?.identity, status, signOutOptions)
  }

  return [waypost, { ...status, connecting, signOut }]
}

/** Returns the open client, or else the one that was open last. */
function useLastClient(waypost: Waypost | undefined): Waypost | undefined {
  const last = useRef(waypost)

  useEffect(() => {
    last.current = waypost ?? last.current
  }, [waypost])

  return waypost ?? last.current
}

/** Without a client, all that we can do is delete the stored identity. */
async function signOutWithoutClient(
  identity: ClientOptions['identity'],
  status: HandleStatus,
  signOutOptions: SignOutOptions | undefined,
): Promise<void> {
  const name = typeof identity === 'string' ? identity : identity?.name
  if (name === undefined) {
    throw new WaypostError('closed', 'there is no open client or identity to sign out')
  }

  // If the identity is already gone, there is nothing left to sign out.
  if (status.state === 'closed') {
    const stored = await identities.list()
    if (!stored.some((entry) => entry.name === name)) {
      return
    }
  }

  // Without an open client, we cannot check for unsent work, so the caller has to confirm with
  // `discardUnsent`. An edge's claim that this device was removed does not replace that.
  if (signOutOptions?.discardUnsent) {
    return identities.forget(name)
  }

  throw new WaypostError('unsent-work', 'some edits or messages may exist only on this device', {
    hint: 'Only an open client can check that. Ask the user, and then pass `discardUnsent: true`.',
  })
}
