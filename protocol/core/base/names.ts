// Validates the names of networks and rooms, and maps them to the names of Durable Objects.

/**
 * Maximum length of a room or network name, which must fit into a URL and a log line. The edge
 * rejects a longer name with HTTP 400 `bad-name`.
 */
export const NAME_LENGTH_MAX = 128

export const DEFAULT_NETWORK = 'default'

/**
 * Network names are restricted to characters that need no escaping in URLs, logs and object names.
 */
export function isNetworkName(text: string): boolean {
  return text.length <= NAME_LENGTH_MAX && /^[A-Za-z0-9][A-Za-z0-9._~:@-]*$/.test(text)
}

/**
 * A room name may be any single line of text, and is escaped where necessary. `.` and `..` are
 * excluded because a URL path cannot represent them.
 */
export function isRoomName(text: string): boolean {
  if (text === '.' || text === '..') {
    return false
  }

  return (
    text.length >= 1 &&
    text.length <= NAME_LENGTH_MAX &&
    text.isWellFormed() &&
    !/\p{Cc}/u.test(text)
  )
}

/** For the error that refuses an application's name for a room. */
export const ROOM_NAME_RULE = `It must be one line of 1 to ${NAME_LENGTH_MAX} characters, other than '.', '..' and 'waypost/…'.`

/** A *password tag* is derived from a password, and stands for it in an address. */
export const PASSWORD_TAG_PATTERN = '^[A-Za-z0-9_-]{22}$'

/**
 * Each password leads to a room of its own. Its tag follows a line break, a character that room
 * names cannot contain, and is empty if there is no password.
 */
export function roomObjectName(network: string, room: string, passwordTag = ''): string {
  return passwordTag === '' ? `${network}/${room}` : `${network}/${room}\n${passwordTag}`
}

/** Whoever sees a tag can test guesses of the password, so names are shown without it. */
export function withoutPasswordTag(name: string): string {
  return name.replace(/\n.*/, '')
}

export function hasPasswordTag(objectName: string): boolean {
  return objectName.includes('\n')
}

/**
 * Returns the network that a room's Durable Object belongs to. Network names contain no slash, so
 * the first slash ends the name.
 */
export function networkOfRoom(objectName: string): string {
  return objectName.slice(0, Math.max(0, objectName.indexOf('/')))
}

/**
 * Returns true for the internal rooms that features use to find peers. Applications cannot join
 * them.
 */
export function isReservedName(text: string): boolean {
  return text.startsWith('waypost/')
}

/**
 * Spreads names over `count` objects. The hash is not keyed, so an attacker can pick a name that
 * maps to a particular object.
 */
export function shardIndex(name: string, count: number): number {
  let hash = 0
  for (let index = 0; index < name.length; index++) {
    hash = (hash * 131 + name.charCodeAt(index)) % 65_521
  }

  return hash % count
}
