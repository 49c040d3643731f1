// How a request presents the key of a user's device. The key stays out of the URL, because proxies
// log URLs. A browser cannot set headers on a WebSocket, so a socket offers it as a subprotocol.

import { valuesWithPrefix } from '../wire/subprotocols.ts'

export const DEVICE_KEY_HEADER = 'Waypost-Device-Key'
const SUBPROTOCOL_PREFIX = 'waypost-device.'

export interface DeviceCredentials {
  readonly id: string
  /** The secret whose SHA-256 is the id, in base64url. */
  readonly key: string
}

export function deviceHeaders({ key }: DeviceCredentials): Record<string, string> {
  return { [DEVICE_KEY_HEADER]: key }
}

export function deviceSubprotocol({ key }: DeviceCredentials): string {
  return SUBPROTOCOL_PREFIX + key
}

/** Returns the key in base64url, or an empty string if the request has none. */
export function presentedDeviceKey(headers: { get(name: string): string | null }): string {
  const [offered] = valuesWithPrefix(headers.get('Sec-WebSocket-Protocol'), SUBPROTOCOL_PREFIX)
  return offered ?? headers.get(DEVICE_KEY_HEADER) ?? ''
}
