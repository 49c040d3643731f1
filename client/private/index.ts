// The entry point of `waypost/experimental/private`, which sends messages through three other peers
// (*hops*), so that observers cannot tell who writes to whom. To hide when it is communicating, a
// client sends one fixed-size packet (a *cell*) in every *tick* of a few seconds, even if it has
// nothing to say.
//
// `openPrivateRoutes` loads the list of hops and the stored state, and hands them to routes.ts.
// protocol/private/README.md gives an overview.

import { WaypostError } from '../../protocol/core/base/errors.ts'
import { checkPeerId } from '../../protocol/core/identity/peer-id.ts'
import { LAYERS, type Layer } from '../../protocol/private/directory.ts'
import {
  checkChoice,
  checkOptions,
  type FeatureHost,
  getFeatureHost,
  type Handle,
  type HandleEvents,
  loadCode,
  openHandle,
  type Resource,
  type Waypost,
} from '../core/index.ts'
import { getEdges, isServer, lockLostError } from '../core/internals.ts'
import { AddressBook } from './address-book.ts'
import type { PrivateRoutes, PrivateRoutesOptions } from './api.ts'
import type { RoutesContext } from './context.ts'
import { Directory } from './directory.ts'
import { HopLinks } from './hop-links.ts'
import { Inbox } from './inbox.ts'
import { Routes } from './routes.ts'

export type {
  PrivateChannel,
  PrivateRoutes,
  PrivateRoutesOptions,
  PrivateSendOptions,
  PrivateStatus,
} from './api.ts'

const OPEN_TIMEOUT_MS = 20_000

/**
 * Opens private routes. From then on, the client sends and receives one cell per tick until the
 * routes are closed. Only one tab per identity can have them open at a time.
 *
 * @example
 * const routes = await openPrivateRoutes(waypost)
 * routes.channel('tips').on('message', (text) => console.log(text))
 * const address = await routes.address()
 */
export async function openPrivateRoutes(
  waypost: Waypost,
  options: PrivateRoutesOptions = {},
): Promise<PrivateRoutes> {
  const { hop, trustedHops, timeoutMs, signal } = readOptions(options)

  const host = getFeatureHost(waypost, 'private')
  host.peers.requireRight('mail')
  getEdges(host).forgetRefusal() // The user may have signed in since an edge refused us.

  return openHandle(host, {
    title: 'private routing',
    limits: { timeoutMs, signal },
    settings: { hop: options.hop, shareAddress: options.shareAddress === true },
    settingsByValue: { trustedHops },
    create: (resource) => startRoutes(host, resource, hop, options),
    api: (routes, handle): Omit<PrivateRoutes, keyof Handle> => ({
      channel: ((name, channelOptions) =>
        routes.channels.open(name, channelOptions, handle)) as PrivateRoutes['channel'],
      address: (callOptions) => handle.guard('address', callOptions, routes.address),
      status: routes.status,
    }),
  })
}

/** Waits until no other tab has the routes open, loads what they need, and starts them. */
async function startRoutes(
  host: FeatureHost,
  resource: Resource<HandleEvents>,
  hop: boolean | Layer,
  options: PrivateRoutesOptions,
): Promise<Routes> {
  const { closed } = resource

  let hasLock = false
  resource.timeoutError = () => (hasLock ? noHopListError() : openElsewhereError())

  const onLost = () => void resource.end(lockLostError())
  const unlock = await host.storage.lock('tab', { onLost })

  // If every caller has given up while we waited, it is too late to leave unlocking to `onEnd`.
  if (closed.aborted) {
    unlock()
    throw closed.reason
  }

  hasLock = true
  resource.onEnd = unlock

  const [directory, book, received] = await Promise.all([
    Directory.open(host, closed),
    AddressBook.open(host),
    Inbox.restore(host),
  ])

  const startHop = hop === false ? undefined : await loadHop(hop)
  closed.throwIfAborted()

  const links = new HopLinks(host, closed)
  const context = { host, closed, clock: directory.clock, directory, book, links }
  const runningHop = startHop?.(context)
  resource.setState('connected')

  return new Routes(context, received, runningHop, options)
}

/**
 * Loads the code with which this client forwards cells for others, and returns a function that
 * starts it. The application may ask for a *layer*, which is a position on their routes.
 */
async function loadHop(hop: true | Layer) {
  const { RunningHop } = await loadCode(() => import('./hop.ts'))
  const wantedLayer = hop === true ? undefined : hop

  return (context: RoutesContext) => new RunningHop(context, wantedLayer)
}

function noHopListError(): WaypostError {
  const problem = 'openPrivateRoutes: the edge did not return a list of hops'
  return new WaypostError('edge-unreachable', problem)
}

function openElsewhereError(): WaypostError {
  const problem = 'this identity already has private routes open in another tab'
  return new WaypostError('timeout', problem, { hint: 'Close them there first.' })
}

/** Validates the options, and fills in their defaults. */
function readOptions(options: PrivateRoutesOptions) {
  const names = ['hop', 'trustedHops', 'shareAddress', 'timeoutMs', 'signal'] as const
  checkOptions('openPrivateRoutes', options, names)

  const { hop = isServer(), trustedHops = [], timeoutMs = OPEN_TIMEOUT_MS, signal } = options
  if (typeof hop !== 'boolean') {
    checkChoice('openPrivateRoutes: hop', hop, LAYERS)
  }

  if (!Array.isArray(trustedHops)) {
    throw new TypeError('openPrivateRoutes: trustedHops must be an array of peer ids')
  }

  for (const id of trustedHops) {
    checkPeerId(id)
  }

  return { hop, trustedHops, timeoutMs, signal }
}
