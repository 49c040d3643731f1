// The entry point of `waypost/node`, which makes a Node process a full peer. Its `createClient`
// creates an ordinary client, and adds direct TCP and WebRTC links and port mapping (connector.ts).
// `findPeers` finds other peers with or without the edge (finder.ts).

import { isIPv4 } from 'node:net'
import { parseAddress } from '../../../protocol/features/node/addresses.ts'
import { enablePeerExchange } from '../../experimental/peer-exchange/index.ts'
import {
  type ClientOptions,
  checkOptions,
  enableFeature,
  getFeatureHost,
  type ReadyWaypost,
  type Waypost,
} from '../../host/index.ts'
import { openMail } from '../../mail/index.ts'
import { CLIENT_OPTIONS, createAndStart, LOGIN_OPTIONS } from '../../startup/create-client.ts'
import { addRooms } from '../../startup/with-rooms.ts'
import { enableConnections } from '../connections/index.ts'
import type { FindPeersOptions, NodeOptions, NodeStatus, PeerFinder } from './api.ts'
import { NodeConnector } from './connector.ts'
import { Finder } from './finder.ts'

export type { Transport } from '../../../protocol/features/node/addresses.ts'
export type {
  FindPeersOptions,
  MappingStatus,
  NodeOptions,
  NodePeer,
  NodeStatus,
  PeerFinder,
  PeerSource,
} from './api.ts'

declare module '../../host/index.ts' {
  interface FeatureStatus {
    readonly node?: NodeStatus
  }
}

const NODE_OPTIONS = ['directory', 'port', 'portMapping', 'portPrediction', 'tcp', 'webrtc']

const connectors = new WeakMap<Waypost, NodeConnector>()

/**
 * Creates a client, like `createClient()` in a browser, and starts it at once. Links to other Node
 * peers use TCP where possible, and links to browsers use WebRTC. Bundle size does not matter here,
 * so mail, failover, `connections` and peer exchange are always on.
 *
 * @example
 * import { createClient } from 'waypost/node'
 *
 * const waypost = createClient({
 *   edge: 'https://edge.example.com',
 *   identity: 'printer',
 *   port: 4000,
 * })
 */
export function createClient(options: NodeOptions): Waypost {
  checkNodeOptions(options)
  const waypost = addRooms(createAndStart(toClientOptions(options)))

  enableConnections(waypost)
  openMail(waypost)
  enablePeerExchange(waypost)
  enableFeature(waypost, 'node', async () => {
    connectors.set(waypost, await NodeConnector.open(getFeatureHost(waypost, 'node'), options))
  })

  return waypost
}

/** Leaves out the options of Node's transports, and puts `directory` where the client reads it. */
function toClientOptions(options: NodeOptions): ClientOptions {
  const { directory, identity, port, portMapping, portPrediction, tcp, webrtc, ...shared } = options
  const clientOptions: Record<string, unknown> = { ...shared, edge: [shared.edge].flat() }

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

  return clientOptions as object as ClientOptions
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
  waypost: ReadyWaypost,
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
export function nodeStatus(waypost: ReadyWaypost): NodeStatus {
  return findConnector(waypost, 'nodeStatus').status
}

function findConnector(waypost: Waypost, caller: string): NodeConnector {
  const connector = connectors.get(waypost)
  if (connector !== undefined) {
    return connector
  }

  throw new TypeError(
    `${caller}: the first argument must be a client from 'waypost/node', after \`await waypost.ready\``,
  )
}

function checkNodeOptions(options: NodeOptions): void {
  checkOptions('createClient', options, [...CLIENT_OPTIONS, ...LOGIN_OPTIONS, ...NODE_OPTIONS])

  if ([options?.edge].flat().some((url) => String(url).startsWith('/'))) {
    throw new TypeError(
      'createClient: in Node, the edge must be an absolute URL, such as http://localhost:8787',
    )
  }

  checkTransportOptions(options)
}

function checkTransportOptions(options: NodeOptions): void {
  const { port = 0, portMapping = false, tcp = true, relayOnly } = options

  for (const name of ['portPrediction', 'tcp', 'webrtc'] as const) {
    const value = options[name]
    const isGiven = value !== undefined && value !== null
    if (isGiven && typeof value !== 'boolean') {
      throw new TypeError(`createClient: ${name} must be a boolean`)
    }
  }

  if (!Number.isInteger(port) || port < 0 || port > 65_535) {
    throw new RangeError(
      `createClient: port must be a whole number from 0 to 65535, not ${JSON.stringify(port)}`,
    )
  }

  if (typeof portMapping !== 'boolean' && !isGateway(portMapping?.gateway)) {
    throw new TypeError(
      "createClient: portMapping must be a boolean or an object such as { gateway: '192.168.1.1' }",
    )
  }

  const needsTcp = port !== 0 || portMapping !== false
  const hasTcp = tcp && !relayOnly
  if (needsTcp && !hasTcp) {
    throw new TypeError(
      'createClient: port and portMapping need TCP; leave out `tcp: false` and `relayOnly`',
    )
  }
}

/** Accepts an IPv4 address, with or without a port. */
function isGateway(gateway: unknown): boolean {
  const addressWithPort = parseAddress(gateway)
  const host = addressWithPort?.host ?? String(gateway)
  return isIPv4(host)
}
