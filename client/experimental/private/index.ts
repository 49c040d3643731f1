// The entry point of `waypost/experimental/private`, which sends messages through three other peers
// (*hops*), so that observers cannot tell who writes to whom. To hide when it is communicating, a
// client sends one fixed-size packet (a *cell*) in every *tick* of a few seconds, even if it has
// nothing to say.
//
// `openPrivateRoutes` loads the list of hops and the stored state, and hands them to routes.ts.
// protocol/experimental/private/README.md gives an overview.

import { WaypostError } from '../../../protocol/core/base/errors.ts'
import { checkPeerId, type PeerId } from '../../../protocol/core/identity/peer-id.ts'
import { LAYERS, type Layer } from '../../../protocol/experimental/private/directory.ts'
import {
  type BaseWaypost,
  checkChoice,
  checkOptions,
  type FeatureHost,
  getEdges,
  getFeatureHost,
  type Handle,
  type HandleEvents,
  isServer,
  loadCode,
  lockLostError,
  oncePer,
  type Resource,
  shareResource,
} from '../../host/index.ts'
import { AddressBook } from './address-book.ts'
import type { PrivateRoutes, PrivateRoutesOptions } from './api.ts'
import { PrivateChannels } from './channels.ts'
import { Directory } from './directory.ts'
import { HopLinks } from './hop-links.ts'
import { OwnAddress } from './own-address.ts'
import { Routes } from './routes.ts'
import { SeenMessages } from './seen-messages.ts'

export type {
  PrivateChannel,
  PrivateRoutes,
  PrivateRoutesOptions,
  PrivateSendOptions,
  PrivateStatus,
} from './api.ts'

const OPENING_STATUS = { isReady: false, hops: 0, users: 0, layer: undefined }

/** The channels exist before the routes, so that the application can listen and send at once. */
const getChannels = oncePer((resource: Resource<HandleEvents>) => new PrivateChannels(resource))

interface Settings {
  /** True if this client also forwards the cells of others. */
  readonly isHop: boolean
  /** The position on a route in which it wants to do that, or undefined to let the edge choose. */
  readonly wantedLayer: Layer | undefined
  readonly trustedHops: readonly PeerId[]
  readonly sharesAddress: boolean
}

/**
 * Opens private routes, and returns their handle at once. It keeps trying through outages. Once it
 * is ready, the client sends and receives one cell per tick until the routes are closed. Only one
 * tab per identity can have them open at a time, and the others wait for their turn.
 *
 * @example
 * const routes = openPrivateRoutes(waypost)
 * routes.channel('tips').on('message', (text) => console.log(text))
 * const address = await routes.address()
 */
export function openPrivateRoutes(
  waypost: BaseWaypost,
  options: PrivateRoutesOptions = {},
): PrivateRoutes {
  const settings = readSettings(options)

  // All calls share one instance of the routes, and each gets a handle of its own on it.
  const handle = shareResource<HandleEvents, Routes>(waypost, {
    title: 'private routing',
    key: 'private',
    // A later call must pass the same values as the first, except that it may omit `hop`.
    settings: { hop: options.hop, shareAddress: settings.sharesAddress },
    settingsByValue: { trustedHops: settings.trustedHops },
    hasOwnState: true,
    start: (resource) => startRoutes(getFeatureHost(waypost, 'private'), resource, settings),
    attach: (routes) => routes.updateState(),
  })

  // Like the first call, a later one lets us try again after a refusal.
  if (handle.instance !== undefined) {
    getEdges(getFeatureHost(waypost, 'private')).forgetRefusal()
  }

  const channels = getChannels(handle.resource)
  const api: Omit<PrivateRoutes, keyof Handle> = {
    channel: ((name, channelOptions) =>
      channels.open(name, channelOptions, handle)) as PrivateRoutes['channel'],
    address: (callOptions) =>
      handle.call('address', callOptions, (routes, guarded) => routes.address(guarded)),
    status: () => handle.instance?.status() ?? OPENING_STATUS,
  }

  return handle.expose(api, options)
}

/** Waits until no other tab has the routes open, loads what they need, and starts them. */
async function startRoutes(
  host: FeatureHost,
  resource: Resource<HandleEvents>,
  { isHop, wantedLayer, trustedHops, sharesAddress }: Settings,
): Promise<Routes> {
  const { closed } = resource
  host.peers.requireRight('mail')
  getEdges(host).forgetRefusal() // The user may have signed in since an edge refused us.

  await resource.waitFor(holdTabLock(host, resource), openElsewhereError)
  resource.timeoutError = () => resource.error ?? noHopListError()

  const [directory, ownAddress, seenMessages] = await Promise.all([
    resource.keepTrying(() => Directory.open(host, closed, { isHop })),
    OwnAddress.open(host),
    SeenMessages.open(host.storage),
  ])
  const addressBook = await AddressBook.open(host, ownAddress)

  // Most clients are not hops, so that code is loaded only on demand.
  const loadHop = () => loadCode(() => import('./hop.ts'))
  const hopModule = isHop ? await resource.keepTrying(loadHop) : undefined
  closed.throwIfAborted()

  const links = new HopLinks(host, closed)
  const context = {
    host,
    closed,
    clock: directory.clock,
    directory,
    ownAddress,
    addressBook,
    links,
  }
  const hop = hopModule && new hopModule.RunningHop(context, wantedLayer)
  const channels = getChannels(resource)

  return new Routes(context, { resource, channels, seenMessages, hop, trustedHops, sharesAddress })
}

/** Waits for the lock that only one tab can hold, and keeps it until the routes close. */
async function holdTabLock(host: FeatureHost, resource: Resource<HandleEvents>): Promise<void> {
  const onLost = () => void resource.end(lockLostError())
  const unlock = await host.storage.lock('tab', { onLost })

  // The routes have already closed if the application gave up while we waited.
  if (resource.closed.aborted) {
    unlock()
    throw resource.closed.reason
  }

  resource.onEnd = unlock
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
function readSettings(options: PrivateRoutesOptions): Settings {
  const names = ['hop', 'trustedHops', 'shareAddress', 'timeoutMs', 'signal'] as const
  checkOptions('openPrivateRoutes', options, names)

  const { hop = isServer(), trustedHops = [], shareAddress } = options
  if (typeof hop !== 'boolean') {
    checkChoice('openPrivateRoutes: hop', hop, LAYERS)
  }

  if (!Array.isArray(trustedHops)) {
    throw new TypeError('openPrivateRoutes: trustedHops must be an array of peer ids')
  }

  for (const id of trustedHops) {
    checkPeerId(id)
  }

  return {
    isHop: hop !== false,
    wantedLayer: typeof hop === 'boolean' ? undefined : hop,
    trustedHops: [...trustedHops],
    sharesAddress: shareAddress === true,
  }
}
