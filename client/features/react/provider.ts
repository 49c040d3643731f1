// `WaypostProvider`, which keeps a client open for the app's current user, and the hooks that reach
// that client.

import {
  createContext,
  createElement,
  type ReactElement,
  type ReactNode,
  useCallback,
  useContext,
  useEffect,
  useState,
  useSyncExternalStore,
} from 'react'
import { WaypostError } from '../../../protocol/core/base/errors.ts'
import { orAborted } from '../../../protocol/core/base/promises.ts'
import { Client, delayClientUntil, isOnDevice, oncePer, openTabChannel } from '../../host/index.ts'
import { type ClientOptions, createClient, type Status, type Waypost } from '../../index.ts'
import { addRooms } from '../../startup/with-rooms.ts'
import { type CachedHandle, type HandleRequest, isInUse, retryClosed } from './cached-handle.ts'
import { useCachedHandle } from './use-handle.ts'
import { neverChanges, useSelected, watchState } from './values.ts'

/** The props of `WaypostProvider`, which are the options of `createClient()`. */
export interface WaypostProviderProps extends Omit<ClientOptions, 'userId' | 'signal'> {
  /**
   * With `auth`, the user whom your app has logged in. While it is `null` or `undefined`, nothing
   * connects, and all handles stay `loading`. Leave the prop out to let your login handler alone
   * say who is logged in.
   */
  readonly userId?: string | null | undefined
  readonly children?: ReactNode
}

type Options = Omit<WaypostProviderProps, 'children'>

interface ClientRequest extends HandleRequest<Waypost> {
  readonly options: Options
}

/** Changing one of these creates a new client. A function always counts as unchanged. */
const IDENTIFYING_OPTIONS = ['edge', 'network', 'auth', 'userId', 'identity', 'relayOnly'] as const

/** The parent under which a page caches its clients, until their providers have mounted. */
const PAGE = {}

/** A tab posts here when its client has started with a login. All tabs of a site share it. */
const LOGIN_CHANNEL = 'waypost logged in'

export const ClientContext = createContext<Waypost | undefined>(undefined)

/** Resolves when a client that has been signed out has released its identity. */
const getSignOut = oncePer((_: Waypost) => Promise.withResolvers<void>())

/**
 * Creates a client for the hooks below it, and closes it when it unmounts. Its props are the
 * options of `createClient()`, and functions among them may be new in each render.
 *
 * When `userId` changes away from a user, or their login ends, that user's client closes and the
 * children are remounted, so that nothing of theirs is left. On a server, it connects to nothing.
 *
 * @example
 * const app = (userId: string | undefined) => (
 *   <WaypostProvider edge="/edge" auth="/api/waypost" userId={userId}>
 *     <main />
 *   </WaypostProvider>
 * )
 */
export function WaypostProvider({ children, ...options }: WaypostProviderProps): ReactElement {
  const isIdle = !isOnDevice() || ('userId' in options && !options.userId)

  // A server must not share a cache between its requests.
  const [parent] = useState(() => (isOnDevice() ? PAGE : {}))
  const request: ClientRequest = {
    parent,
    key: JSON.stringify([isIdle, IDENTIFYING_OPTIONS.map((name) => options[name])]),
    isExclusive: true,
    options,
    open: (_signal, previous, getLatest) =>
      isIdle ? createIdleClient(options.edge) : openClient(getLatest as GetLatest, previous),
    reopensAfter: isIdentityChange,
    refusals: options.userId ? ['not-allowed', 'signed-out'] : ['not-allowed'],
  }

  const cached = useCachedHandle(request) as CachedHandle<Waypost>
  const waypost = cached.handle as Waypost

  // A user who logs in again after their session has ended keeps their id. All that we see of that
  // is that the app renders, so we then ask the login handler whether it still disagrees.
  // biome-ignore lint/correctness/useExhaustiveDependencies: `children` is new when the app renders
  useEffect(() => {
    if (options.userId && waypost.error?.code === 'signed-out') {
      cached.checkAccess()
    }
  }, [children])

  const { id, error } = waypost
  const hasLoginEnded = id !== undefined && error?.code === 'signed-out' && !isIdentityChange(error)
  const key = `${useSessionNumber(waypost, options)} ${hasLoginEnded}`
  useLoginOfOtherTabs(waypost, options.auth !== undefined)

  return createElement(ClientContext.Provider, { key, value: waypost }, children)
}

type GetLatest = () => ClientRequest

function openClient(getLatest: GetLatest, previous: Waypost | undefined): Waypost {
  const { options } = getLatest()

  const toOption = ([name, value]: [string, unknown]) => {
    const callLatest = (...args: unknown[]) => {
      const latest = getLatest().options[name as keyof Options]
      return (typeof latest === 'function' ? latest : (value as CallableFunction))(...args)
    }

    return [name, typeof value === 'function' ? callLatest : value]
  }

  // After a change of identity, the next client finds out whether the user has to log in.
  const onSignedOut = (error: WaypostError) => {
    getSignOut(waypost).resolve()

    if (!isIdentityChange(error) && isInUse(waypost)) {
      getLatest().options.onSignedOut?.(error)
    }
  }

  const given = Object.entries(options).filter(([, value]) => value !== undefined)
  const waypost = createClient({
    ...(Object.fromEntries(given.map(toOption)) as ClientOptions),
    ...(options.auth && { onSignedOut }),
  })

  if (options.auth && previous?.error?.code === 'signed-out') {
    delayClientUntil(waypost, getSignOut(previous).promise)
  }

  return waypost
}

/** Returns a client that stays `loading` until it is closed, even if its `ready` is awaited. */
function createIdleClient(edge: Options['edge']): Waypost {
  const neverStart = ({ api }: Client) => orAborted(new Promise<never>(() => {}), api.signal)
  return addRooms(new Client({ edge }, neverStart).api)
}

/** True if the user's identity has been replaced, or another user has logged in. */
function isIdentityChange({ code, reason, cause }: WaypostError): boolean {
  // A client with `auth` wraps whatever has ended it in a `signed-out` error, as the `cause`. A
  // client without `auth` never has such a cause, and cannot get the new identity by itself.
  const isFromClientWithAuth = code === 'signed-out' && cause instanceof WaypostError
  return isFromClientWithAuth && (reason === 'identity-replaced' || reason === 'identity-conflict')
}

/** Returns a number that changes whenever the children may have state of another user. */
function useSessionNumber(waypost: Waypost, { userId, identity }: Options): number {
  const user = userId || (typeof identity === 'string' ? identity : identity?.name)
  const [last, setLast] = useState({ waypost, user, number: 0 })
  if (last.waypost === waypost) {
    return last.number
  }

  // If the app does not name its user, anyone may follow a client that has been refused.
  const { error } = last.waypost
  const hasLoginEnded = error !== undefined && error.reason !== 'identity-replaced'
  const isNewSession = last.user === undefined ? hasLoginEnded : last.user !== user

  const number = last.number + Number(isNewSession)
  setLast({ waypost, user, number })
  return number
}

/** Makes a tab that is signed out try again when someone has logged in in another tab. */
function useLoginOfOtherTabs(waypost: Waypost, hasAuth: boolean): void {
  const isLoggedIn = waypost.state !== 'closed' && waypost.userId !== undefined
  const isSignedOut = waypost.error?.code === 'signed-out'

  useEffect(() => {
    const channel = hasAuth ? openTabChannel(LOGIN_CHANNEL) : undefined
    if (isLoggedIn) {
      channel?.postMessage(null)
    } else if (isSignedOut) {
      channel?.addEventListener('message', () => retryClosed(waypost))
    }

    return () => channel?.close()
  }, [waypost, hasAuth, isLoggedIn, isSignedOut])
}

const getIdleTwin = oncePer((waypost: Waypost) => createIdleClient(waypost.status().edge))

/** Returns the provider's client, without re-rendering when its state changes. */
export function useClient(caller: string): Waypost {
  const waypost = useContext(ClientContext)
  if (waypost === undefined) {
    throw new TypeError(`${caller}: this hook needs a <WaypostProvider> above its component`)
  }

  // A part of the page may hydrate after the client has started, and must still match the server.
  const hydratesLate = useSyncExternalStore(
    neverChanges,
    () => false,
    () => waypost.state !== 'loading',
  )

  return hydratesLate ? getIdleTwin(waypost) : waypost
}

/**
 * Returns the provider's client, and re-renders when its `state`, `error` or `claims` change. With
 * `auth`, `error.code` is `signed-out` if the login handler finds nobody logged in. While the
 * provider's `userId` is missing, it is not asked.
 *
 * @example
 * const waypost = useWaypost()
 * return <button onClick={() => waypost.signOut()}>Log out {waypost.userId}</button>
 */
export function useWaypost(): Waypost {
  const waypost = useClient('useWaypost')
  useSelected(waypost, {
    watch: (client, onChange) => [watchState(client, onChange), client.on('status', onChange)],
    select: ({ state, error, userId, claims }) => [state, error, userId, claims],
  })

  return waypost
}

/**
 * Returns a function that opens again whatever has closed: the client, or else its rooms and
 * documents. If the provider has no `userId`, call it after a login. The hooks do that by
 * themselves when the user logs in in another tab, or gets access again after `not-allowed` or
 * `removed`.
 *
 * @example
 * const { error } = useWaypost()
 * const retry = useRetry()
 * if (error?.code === 'signed-out') return <button onClick={retry}>I have logged in</button>
 */
export function useRetry(): () => void {
  const waypost = useClient('useRetry')

  // A client with the option `token` stays open when its login has ended.
  return useCallback(() => retryClosed(waypost, waypost.status().error !== undefined), [waypost])
}

/**
 * Measurements, such as round-trip times and the number of unsent messages, change without an
 * event. We read them at this interval.
 */
const STATUS_POLL_INTERVAL_MS = 1_000

function watchStatus(client: Waypost, onChange: () => void) {
  const timer = setInterval(onChange, STATUS_POLL_INTERVAL_MS)
  return [client.on('status', onChange), () => clearInterval(timer)]
}

/**
 * Returns the client's status, or the part of it that `select` returns.
 *
 * @example
 * const isOnline = useStatus((status) => status.online)
 */
export function useStatus<Selected = Omit<Status, 'report'>>(
  select?: (status: Status) => Selected,
): Selected {
  const withoutReport = ({ report: _, ...status }: Status) => status as Selected
  const read = select ?? withoutReport

  return useSelected(useClient('useStatus'), {
    watch: watchStatus,
    select: (source) => read(source.status()),
  }) as Selected
}
