// Implements the `createClient()` of `waypost/base`, to which with-rooms.ts adds `room()`.
// It returns at once, and the client (../runtime/client.ts) then starts in these steps:
//
// 1. Start the downloads that the options need.
// 2. With the option `auth`, find out who is logged in (login.ts).
// 3. Open the identity, and attach it to the client (start-client.ts).
//
// Until then, a temporary failure starts them afresh.

import { orAborted } from '../../protocol/core/base/promises.ts'
import type { Suite } from '../../protocol/core/crypto/suite.ts'
import type {
  BaseWaypost,
  ClientOptions,
  LoggedInBaseWaypost,
  ReadyBaseWaypost,
} from '../core/api.ts'
import { keepTrying } from '../core/base/keep-trying.ts'
import { loadCode, withDownloadTimeout } from '../core/base/lazy-code.ts'
import { isOnDevice } from '../core/base/platform.ts'
import {
  checkHandleOptions,
  checkPlatform,
  type ParsedOptions,
  parseOptions,
} from '../core/client-options.ts'
import { loadIdentities, openParts } from '../core/client-parts.ts'
import { openSuite } from '../core/identity/open-suite.ts'
import type { LoginSession } from '../core/login/login-session.ts'
import { Client, enableFeature } from '../runtime/client.ts'
import { loadBuiltIns, startClient } from './start-client.ts'

export { CLIENT_OPTIONS, LOGIN_OPTIONS } from '../core/client-options.ts'

const loadLogin = () => loadCode(() => import('./login.ts'))

/**
 * Creates a client without `room()`, for a page that uses only mail, topics or the DHT. Such a page
 * loads the code for rooms and WebRTC only if it joins a mesh or makes a large download. In all
 * else, this is the `createClient()` of `waypost`.
 *
 * @example
 * const waypost = createClient({ edge: '/edge' })
 */
export function createClient(
  options: ClientOptions & Required<Pick<ClientOptions, 'auth'>>,
): BaseWaypost<LoggedInBaseWaypost>
export function createClient(options: ClientOptions): BaseWaypost
export function createClient(options: ClientOptions): BaseWaypost {
  if (isOnDevice()) {
    return createAndStart(options)
  }

  checkHandleOptions(options)
  return new Client(options, keepStarting).api
}

/** Throws at once if an option is invalid. An idle client checks most values when it starts. */
export function createAndStart(options: ClientOptions): BaseWaypost {
  checkPlatform()
  parseOptions(options)

  const client = new Client(options, keepStarting)
  client.start()
  return client.api
}

function keepStarting(client: Client): Promise<Client> {
  const attempt = () => startOnce(client)

  return keepTrying(attempt, client.api.signal, (error) => {
    if (client.isAttached) {
      throw error
    }

    client.shared.setFailure(error)
  })
}

/** Everything that is ready or under way before we know which identity to open. */
interface Startup extends ParsedOptions {
  readonly client: Client
  readonly downloads: ReturnType<typeof loadForOptions>
}

async function startOnce(client: Client): Promise<Client> {
  checkPlatform()
  const parsed = parseOptions(client.options)

  // The application's timeout and signal close the client, which then aborts its own signal.
  const { signal } = client.api
  const { timeoutMs: _, ...options } = { ...client.options, signal }

  // The login's request travels while everything else goes on.
  if (options.auth) {
    client.beginLogin(options.auth, options)
  }

  // A document that the application opens right away can show its stored copy before the client
  // is attached. Loading and running more code would slow that down.
  await Promise.resolve()
  await orAborted(client.urgentWork, signal)

  // `openClient` awaits the downloads, unless the login fails first.
  const downloads = loadForOptions(options)
  downloads.catch(() => {})

  const startup = { ...parsed, client, downloads }
  if (!options.auth) {
    return openClient(startup, options)
  }

  const { startWithLogin } = await orAborted(withDownloadTimeout(loadLogin()), signal)

  // The login adds the user's `network`, `identity` and `token` to the options, and then has us
  // continue.
  return startWithLogin(options, client, (userOptions, login) =>
    openClient(startup, userOptions, login),
  )
}

/** Downloads all the code that the options need at once. Without options, there is none. */
async function loadForOptions({ edge, auth, identity, token, debug }: ClientOptions) {
  const isPersistent = Boolean(auth) || identity !== undefined
  const mayHaveUser = isPersistent || token !== undefined

  const [builtIns, createTokens] = await Promise.all([
    loadBuiltIns({ mayHaveUser, failsOver: Array.isArray(edge), debug }),
    token && loadTokenFactory(token),
    openSuite().then((suite) => (isPersistent ? suite.preload?.() : startLoadingKem(suite))),
    isPersistent && loadIdentities(),
  ])

  return { builtIns, createTokens }
}

/** A page opens its socket meanwhile, and its room reports a failure. Node just reads a file. */
function startLoadingKem({ kem }: Suite): Promise<unknown> | undefined {
  const loading = kem.load?.()
  return isOnDevice() ? void loading?.catch(() => {}) : loading
}

async function loadTokenFactory(token: NonNullable<ClientOptions['token']>) {
  const { Tokens } = await loadCode(() => import('../core/edge/tokens.ts'))
  return () => new Tokens(token)
}

async function openClient(
  { client, urls, settings, downloads }: Startup,
  options: ClientOptions,
  login?: LoginSession,
): Promise<Client> {
  const { signal } = client.api
  const { builtIns, createTokens } = await orAborted(withDownloadTimeout(downloads), signal)

  // The application may have opened a document since.
  await orAborted(client.urgentWork, signal)

  // A login session provides its own network and tokens.
  const { network } = login ?? settings
  const tokens = login?.tokens ?? createTokens?.()
  const connectAgain = (overrides: object) =>
    startSecondClient(client, { ...options, ...overrides })
  const parts = await openParts(
    options.identity,
    { ...settings, network, tokens, connectAgain, login },
    signal,
  )

  try {
    return await startClient(client, parts, urls, builtIns)
  } catch (problem) {
    tokens?.close()

    // Release the identity, so that the next attempt can open it.
    await parts.release()
    throw problem
  }
}

/** Starts the client of a user's next identity. That has a mailbox if the first one has. */
function startSecondClient(
  first: Client,
  { signal: _, ...options }: ClientOptions,
): Promise<ReadyBaseWaypost> {
  const { api } = new Client(options, startOnce)

  const openMail = first.enabledFeatures.get('mail')
  if (openMail !== undefined) {
    enableFeature(api, 'mail', openMail)
  }

  return api.ready
}
