// The options and the result of `connect()`.

import type { DeclaredPresence } from '../../../protocol/core/base/declarations.ts'
import type { WaypostError } from '../../../protocol/core/base/errors.ts'
import type { Waypost } from './client.ts'
import type { CallOptions } from './handles.ts'
import type { IdentitySecret } from './identities.ts'
import type { JoinArguments, Room } from './rooms.ts'

/** The options of `connect()`. */
export interface ConnectOptions extends Pick<CallOptions, 'signal'> {
  /**
   * The features that this client runs: `mail`, `calls`, `failover`, `peerExchange` and
   * `connections`. The checks of users, keys and logins are not among them, because they always
   * run.
   *
   * @example
   * import { connect } from 'waypost'
   * import { calls } from 'waypost/calls'
   * import { mail } from 'waypost/mail'
   *
   * const waypost = await connect('/edge', { identity: 'ada', features: [mail, calls] })
   */
  readonly features?: readonly Feature[]
  /**
   * Peers in different networks cannot see or reach each other. The default network is named
   * 'default'. Any other name must be that of the token, or on an open edge be listed in the
   * setting NETWORKS. With `auth`, your server chooses the network, so leave this out.
   */
  readonly network?: string
  /**
   * The URL of your login handler, which calls `backend.authorize()`. The client gets its user,
   * tokens and identity from there, so this replaces `token` and `identity`. If your server needs
   * more than the page's cookies, pass a function that sends the request.
   *
   * If nobody is logged in, `connect()` rejects with `signed-out`. An open client closes with the
   * same code when its login ends.
   *
   * @example
   * connect('/edge', { auth: '/api/waypost' })
   * connect('/edge', {
   *   auth: (init) =>
   *     fetch('/api/waypost', { ...init, headers: { ...init.headers, Authorization: env.JWT } }),
   * })
   */
  readonly auth?:
    | string
    | ((init: {
        readonly method: string
        readonly headers: Readonly<Record<string, string>>
        readonly body: string
        readonly signal: AbortSignal
      }) => Response | Promise<Response>)
  /**
   * With `auth`, is called when the user has to log in: if nobody is logged in at the start, or
   * when the login ends, here or in another tab. Show your login form, and connect again after it.
   *
   * @example
   * connect('/edge', { auth: '/api/waypost', onSignedOut: () => location.assign('/login') })
   */
  onSignedOut?(error: WaypostError): void
  /**
   * With `auth`, returns the user's identity secret, so that your server never knows it. It is
   * called once per device. `isNew` is true if the user has no identity yet.
   *
   * @example
   * connect('/edge', {
   *   auth: '/api/waypost',
   *   secret: ({ userId, isNew }) => passkeySecret(isNew ? { create: { userName: userId } } : {}),
   * })
   */
  secret?(user: { readonly userId: string; readonly isNew: boolean }): ReturnType<IdentitySecret>
  /**
   * Names a persistent identity, which keeps its id across reloads and is shared by all tabs on
   * this device. By default, each client gets a new id. An application with logins uses `auth`
   * instead.
   *
   * With `secret`, the identity is the same on all devices. `passphrase` locks the copy on this
   * device.
   *
   * @example
   * connect('/edge', { identity: 'ada' })
   */
  readonly identity?:
    | string
    | { readonly name: string; readonly passphrase?: string; readonly secret?: IdentitySecret }
  /**
   * Returns a token for a closed edge, if you do not use `auth`. The client calls this function
   * for each new socket, and when a token has expired. It passes the name of the `room` or the id
   * of the shared `document` that the token is for. Both are undefined for mail, the list of
   * documents, the DHT and TURN credentials.
   *
   * A client with this option cannot use an open edge, where strangers could join its rooms. Its
   * calls reject with `not-allowed`.
   *
   * Return the token, or the `Response` whose body is the token. If the function throws, hangs or
   * returns an error status, the client tries again with backoff. To refuse the user permanently,
   * return a response with status 401 or 403, or throw a `WaypostError` with the code
   * `not-allowed`. Status 401 means that the login has ended, and also sets `status().error`.
   *
   * @example
   * const waypost = await connect('/edge', { token: () => fetch('/api/token') })
   */
  token?(room?: string, document?: string): string | Response | Promise<string | Response>
  /**
   * Lets this client take the place of an identity that the user has lost. Pass it only after the
   * user has agreed, and only once.
   *
   * After `identity-conflict`, `identity: true` makes this client's identity the user's, and the
   * edge refuses the previous one from then on.
   */
  readonly replace?: { readonly identity?: boolean }
  /**
   * Sends everything through the relay, so that peers do not learn this device's IP address.
   * Default: false.
   */
  readonly relayOnly?: boolean
  /** STUN and TURN servers to use instead of those that the edge provides. */
  readonly iceServers?: RTCIceServer[]
  /**
   * Returns the `traceparent` of the application's own trace (W3C Trace Context). The edge adds its
   * spans to that trace.
   */
  traceparent?(): string | undefined
  /**
   * Logs changes of the edge, rooms and links, and background failures, to the console or to this
   * function. It logs no secrets or messages.
   */
  readonly debug?: boolean | ((line: string) => void)
}

/**
 * A part of Waypost that runs in the background, and that a page contains only if it imports it.
 * Pass it to `connect()` in `features`.
 */
export interface Feature {
  readonly name: string
  /** Downloads the feature's code. `connect()` calls this, and then `open` with the new client. */
  load(): Promise<{ open(waypost: Waypost): void }>
}

/** The result of `connect()`: a promise of the client, through which you can already join rooms. */
export interface Connecting<Client extends Waypost = Waypost> extends Promise<Client> {
  /**
   * Waits for the client, and joins a room like `waypost.join()`. It also rejects if `connect()`
   * does. `timeoutMs` and `signal` apply from this call on.
   *
   * @example
   * const connecting = connect('/edge')
   * const room = await connecting.join('lobby')
   * const waypost = await connecting
   */
  join<Presence extends object = DeclaredPresence>(
    room: string,
    ...options: JoinArguments<Presence>
  ): Promise<Room<Presence>>
}
