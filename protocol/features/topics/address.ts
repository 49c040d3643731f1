// The names of a topic and of its relay objects.
//
// The root of a topic's tree is named '', a regional node has a name such as 'weur', and their
// descendants have names such as '.1' or 'weur.3.1'. A node's name therefore identifies both its
// parent and its region.

import { isRegion, REGIONS, type Region } from '../../core/edge/regions.ts'

export interface TopicAddress {
  readonly network: string
  readonly name: string
  /**
   * Derived from the password, so that each password yields a different topic. Empty for a public
   * topic.
   */
  readonly tag: string
}

export const ROOT = ''
export const TAG_PATTERN = '^[A-Za-z0-9_-]{22}$'
/** An optional region, followed by the number of a child for each level of the tree. */
const NODE = new RegExp(`^(${REGIONS.join('|')})?(\\.[1-6]){0,8}$`)

/** Headers between the Worker and a relay object. */
export const RELAY_HEADER = {
  /** Sent with an upgrade request: a `NewSubscriber` as URL-encoded JSON. */
  subscriber: 'X-Waypost-Subscriber',
  /** Sent with a 307 response: a `Redirect` as JSON. */
  redirect: 'X-Waypost-Redirect',
} as const

export function isNode(text: string): boolean {
  return NODE.test(text)
}

/** Returns the name of the node's parent, or undefined for the root. */
export function parentNode(node: string): string | undefined {
  if (node === ROOT) {
    return undefined
  }

  const lastDot = node.lastIndexOf('.')
  return lastDot === -1 ? ROOT : node.slice(0, lastDot)
}

/**
 * Returns the region in which a node runs, or undefined if it is not in a regional subtree.
 * Cloudflare creates a node without a region near its first subscriber.
 */
export function regionOfNode(node: string): Region | undefined {
  const [region = ''] = node.split('.')
  return isRegion(region) ? region : undefined
}

/**
 * Returns the name of a relay's Durable Object. The topic's name comes last and is the only part
 * that may contain a slash, so every node of every topic gets a unique object name.
 */
export function relayObjectName({ network, name, tag }: TopicAddress, node: string): string {
  if ((network + node + tag).includes('/')) {
    throw new RangeError('only the name of a topic may contain a slash')
  }

  return `${network}/${node}/${tag}/${name}`
}

export function parseRelayObjectName(objectName: string): { topic: TopicAddress; node: string } {
  const [network = '', node = '', tag = '', ...name] = objectName.split('/')
  return { topic: { network, tag, name: name.join('/') }, node }
}
