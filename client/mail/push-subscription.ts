// Remembers this device's push subscription, because the edge deletes it when the device is
// replaced.

import { type DeviceCredentials, deviceHeaders } from '../../protocol/core/access/device-key.ts'
import { utf8 } from '../../protocol/core/base/formats/bytes.ts'
import { responseError } from '../../protocol/core/edge/error-response.ts'
import { type EdgeAccess, type EdgeRequest, type FeatureHost, getEdges } from '../host/index.ts'

const PUSH_ENDPOINT = 'push endpoint'

export function rememberSubscription(host: FeatureHost, endpoint: string): Promise<void> {
  return host.storage.commit(new Map([[PUSH_ENDPOINT, utf8(endpoint)]]))
}

export function forgetSubscription(host: FeatureHost): Promise<void> {
  return host.storage.commit(new Map([[PUSH_ENDPOINT, undefined]]))
}

export function subscriptionPath(host: FeatureHost, device: DeviceCredentials): string {
  return `v1/mailboxes/${host.self.id}/push?device=${device.id}`
}

export function subscribeRequest(device: DeviceCredentials, endpoint: string): EdgeRequest {
  return { method: 'PUT', headers: deviceHeaders(device), body: JSON.stringify({ endpoint }) }
}

/** Subscribes again at an edge, if the application has enabled push there. */
export async function restoreSubscription(
  host: FeatureHost,
  edge: EdgeAccess,
  device: DeviceCredentials,
) {
  const stored = await host.storage.get(PUSH_ENDPOINT)
  if (stored === undefined || !getEdges(host).configured.includes(edge)) {
    return
  }

  const endpoint = new TextDecoder().decode(stored)
  const path = subscriptionPath(host, device)
  const response = await edge.fetch(path, subscribeRequest(device, endpoint))

  if (!response.ok) {
    throw responseError(edge.url, response.status, await response.text())
  }
}
