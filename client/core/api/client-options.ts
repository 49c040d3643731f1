// The options of `createClient()`.

import type { WaypostError } from '../../../protocol/core/base/errors.ts'
import type { HandleOptions } from './handles.ts'
import type { IdentitySecret } from './identities.ts'

/** The options of `createClient()`. */
export interface ClientOptions extends HandleOptions {
  /**
   * The URL of your edge, which in a browser may be relative to the page.
   *
   * With a list, even of one URL, the client fails over: it switches to the next edge when its own
   * fails or is drained, or to one that its edge has named as a fallback, and returns afterwards.
   *
   * @example
   * createClient({ edge: '/edge' })
   * createClient({ edge: ['https://one.example/edge', 'https://two.example/edge'] })
   */
  readonly edge: string | readonly string[]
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
   * The client closes with `signed-out` if nobody is logged in, and when its login ends.
   *
   * @example
   * createClient({ edge: '/edge', auth: '/api/waypost' })
   * createClient({
   *   edge: '/edge',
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
   * With `auth`, the user whom your app has logged in. The client then never starts as anyone else,
   * not even offline, and closes with `signed-out` if your login handler names another user. When
   * your app's user changes, close the client and create a new one. `WaypostProvider` does that.
   */
  readonly userId?: string
  /**
   * With `auth`, is called when the user has to log in: if nobody is logged in at the start, or
   * when the login ends, here or in another tab. Show your login form, and create a new client.
   *
   * @example
   * createClient({
   *   edge: '/edge',
   *   auth: '/api/waypost',
   *   onSignedOut: () => location.assign('/login'),
   * })
   */
  onSignedOut?(error: WaypostError): void
  /**
   * With `auth`, returns the user's identity secret, so that your server never knows it. It is
   * called once per device. `isNew` is true if the user has no identity yet.
   *
   * @example
   * createClient({
   *   edge: '/edge',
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
   * createClient({ edge: '/edge', identity: 'ada' })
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
   * createClient({ edge: '/edge', token: () => fetch('/api/token') })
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
   * Logs each message's channel, peer, size and path, and says if it had no listener or the schema
   * refused it. It also logs changes of the edge, rooms and links, and background failures.
   */
  readonly debug?: boolean | DebugOptions
}

/** What the client's option `debug` logs, and where. */
export interface DebugOptions {
  /** Also logs what each message contains. Default: false. */
  readonly values?: boolean
  /** Gets each line instead of the console. With `values`, a message's value follows its line. */
  readonly log?: (line: string, value?: unknown) => void
}
