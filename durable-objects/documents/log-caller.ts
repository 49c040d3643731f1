// What log-access.ts needs to know about whoever has made a request to a document, whether it came
// over a socket or over HTTP.

/**
 * Whether the caller's user may use an identity's key.
 * - `usable`: the key belongs to this user, or to no user.
 * - `foreign`: it belongs to another user.
 * - `exposed`: it belongs to another user, who has replaced it or has removed a device that holds
 *   it. It may therefore have been stolen.
 */
export type KeyStatus = 'usable' | 'foreign' | 'exposed'

export interface LogCaller {
  /** The peer id with which the caller has authenticated to the edge. */
  peerId(): Uint8Array
  /** Checks in the user directory whose identity has this peer id. */
  lookUpKeyStatus(peerId: Uint8Array): Promise<KeyStatus>
}
