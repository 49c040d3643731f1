// Names of networks and rooms, and what may be in them.

/** The longest room or network name. It must fit into a URL and a log line. A longer name gets HTTP 400 `bad-name`. */
export const NAME_LENGTH_MAX = 128

export const DEFAULT_NETWORK = 'default'

/** A network's name survives URLs, logs and object names unchanged and unescaped. */
export function isNetworkName(text: string): boolean {
  return text.length <= NAME_LENGTH_MAX && /^[A-Za-z0-9][A-Za-z0-9._~:@-]*$/.test(text)
}

/** A room's name is for people: any text on one line, escaped where it travels. A URL cannot say `.` and `..`, however escaped. */
export function isRoomName(text: string): boolean {
  if (text === '.' || text === '..') return false
  return text.length >= 1 && text.length <= NAME_LENGTH_MAX && text.isWellFormed() && !/\p{Cc}/u.test(text)
}

export function roomObjectName(network: string, room: string): string {
  return `${network}/${room}`
}

/** Returns the network of a room's Durable Object. A network's name has no slash, so it ends at the first one. */
export function networkOfRoom(objectName: string): string {
  return objectName.slice(0, Math.max(0, objectName.indexOf('/')))
}

/** Returns true for rooms in which features meet peers. Applications cannot join them. */
export function isReservedName(text: string): boolean {
  return text.startsWith('waypost/')
}

/** Begins the names of hidden rooms whose name is a secret of their members. On a closed edge, the right `join` is enough there. */
export const MEMBERS_PREFIX = 'waypost/members/'

/** Spreads names over `count` objects. An attacker can choose the result. */
export function shardOf(name: string, count: number): number {
  let hash = 0
  for (let at = 0; at < name.length; at++) hash = (hash * 131 + name.charCodeAt(at)) % 65_521
  return hash % count
}
