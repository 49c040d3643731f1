// The entry point of `waypost/node`, which makes a Node process a full peer. Its `connect` creates
// an ordinary client, and adds direct TCP and WebRTC links and port mapping (connector.ts).
// `findPeers` finds other peers with or without the edge (finder.ts).

import { isIPv4 } from 'node:net'
import { parseAddress } from '../../protocol/node/addresses.ts'
import { CONNECT_OPTIONS, connect as connectClient } from '../connect.ts'
import { connections } from '../connections/index.ts'
import { type ConnectOptions, checkOptions, getFeatureHost, type Waypost } from '../core/index.ts'
import { failover } from '../failover.ts'
import { mail } from '../mail/index.ts'
import { peerExchange } from '../peer-exchange/index.ts'
import type { FindPeersOptions, NodeOptions, NodeStatus, PeerFinder } from './api.ts'
import { NodeConnector } from './connector.ts'
import { Finder } from './finder.ts'

export type { Transport } from '../../protocol/node/transports.ts'
export type {
  FindPeersOptions,
  MappingStatus,
  NodeOptions,
  NodePeer,
  NodeStatus,
  PeerFinder,
  PeerSource,
} from './api.ts'

declare module '../core/index.ts' {
  interface FeatureStatus {
    readonly node?: NodeStatus
  }
}

const NODE_OPTIONS = ['directory', 'port', 'portMapping', 'portPrediction', 'tcp', 'webrtc']

/** Bundle size does not matter in Node, so every feature that works there is on by default. */
const DEFAULT_FEATURES = [connections, failover, mail, peerExchange]

const connectors = new WeakMap<Waypost, NodeConnector>()

/**
 * Connects to an edge, like `connect()` in a browser. Links to other Node peers use TCP where
 * possible, and links to browsers use WebRTC. `features` defaults to all of them except `calls`.
 *
 * @example
 * import { connect } from 'waypost/node'
 *
 * const waypost = await connect('https://edge.example.com', { identity: 'printer', port: 4000 })
 */
export async function connect(
  edge: string | readonly string[],
  options: NodeOptions = {},
): Promise<Waypost> {
  checkConnect(edge, options)
  const waypost = await connectClient(edge, toClientOptions(options))

  try {
    connectors.set(waypost, await NodeConnector.open(getFeatureHost(waypost, 'node'), options))
  } catch (error) {
    await waypost.close()
    throw error
  }

  return waypost
}

/** Leaves out the options of Node's transports, and puts `directory` where the client reads it. */
function toClientOptions(options: NodeOptions): ConnectOptions {
  const { directory, identity, port, portMapping, portPrediction, tcp, webrtc, ...shared } = options
  const clientOptions: Record<string, unknown> = { features: DEFAULT_FEATURES, ...shared }

  const identityOptions = typeof identity === 'string' ? { name: identity } : identity
  if (identityOptions) {
    const location = directory === undefined ? {} : { directory }
    clientOptions.identity = { ...identityOptions, ...location }
  }

  // With `auth`, the login chooses the identity, so there is no `identity` option to carry the
  // directory. It is passed as an option of its own instead.
  if (shared.auth) {
    clientOptions.directory = directory
  }

  return clientOptions as ConnectOptions
}

/**
 * Finds Node peers that use the same group name and connects to them. `waypost.channel()` can then
 * reach them even without the edge.
 *
 * @example
 * const finder = findPeers(waypost, 'printers', { list: ['10.0.0.7:4000'] })
 * finder.on('join', (peer) => console.log(`found ${peer.id} through ${peer.source}`))
 */
export function findPeers(
  waypost: Waypost,
  name: string,
  options: FindPeersOptions = {},
): PeerFinder {
  return new Finder(waypost, findConnector(waypost, 'findPeers'), name, options).api
}

/**
 * Returns the client's port, addresses and direct connections. This is a typed view of
 * `waypost.status().report.node`.
 *
 * @example
 * const { port, connections } = nodeStatus(waypost)
 */
export function nodeStatus(waypost: Waypost): NodeStatus {
  return findConnector(waypost, 'nodeStatus').status
}

function findConnector(waypost: Waypost, caller: string): NodeConnector {
  const connector = connectors.get(waypost)
  if (connector !== undefined) {
    return connector
  }

  throw new TypeError(
    `${caller}: the first argument must be a client created by connect() from 'waypost/node'`,
  )
}

function checkConnect(edge: string | readonly string[], options: NodeOptions): void {
  if ([edge].flat().some((url) => String(url).startsWith('/'))) {
    throw new TypeError(
      'connect: in Node, the edge must be an absolute URL, such as http://localhost:8787',
    )
  }

  // `CONNECT_OPTIONS` leaves out the two options that are allowed only together with `auth`.
  checkOptions('connect', options, [...CONNECT_OPTIONS, 'secret', 'onSignedOut', ...NODE_OPTIONS])
  checkTransportOptions(options)
}

function checkTransportOptions(options: NodeOptions): void {
  const { port = 0, portMapping = false, tcp = true, relayOnly } = options

  for (const name of ['portPrediction', 'tcp', 'webrtc'] as const) {
    const value = options[name]
    const isGiven = value !== undefined && value !== null
    if (isGiven && typeof value !== 'boolean') {
      throw new TypeError(`connect: ${name} must be a boolean`)
    }
  }

  if (!Number.isInteger(port) || port < 0 || port > 65_535) {
    throw new RangeError(
      `connect: port must be a whole number from 0 to 65535, not ${JSON.stringify(port)}`,
    )
  }

  if (typeof portMapping !== 'boolean' && !isGateway(portMapping?.gateway)) {
    throw new TypeError(
      "connect: portMapping must be a boolean or an object such as { gateway: '192.168.1.1' }",
    )
  }

  const needsTcp = port !== 0 || portMapping !== false
  const hasTcp = tcp && !relayOnly
  if (needsTcp && !hasTcp) {
    throw new TypeError(
      'connect: port and portMapping need TCP; leave out `tcp: false` and `relayOnly`',
    )
  }
}

/** Accepts an IPv4 address, with or without a port. */
function isGateway(gateway: unknown): boolean {
  const addressWithPort = parseAddress(gateway)
  const host = addressWithPort?.host ?? String(gateway)
  return isIPv4(host)
}
