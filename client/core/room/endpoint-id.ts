// The string by which a room's machines know an endpoint. It contains both ids, because a malicious
// edge can give a connection id to another peer.

import type { Endpoint } from '../base/endpoint.ts'

export function toEndpointId({ connectionId, id }: Pick<Endpoint, 'id' | 'connectionId'>): string {
  return `${connectionId} ${id}`
}

export function fromEndpointId(endpointId: string): Endpoint {
  const [connectionId, id] = endpointId.split(' ')
  return { connectionId, id } as Endpoint
}
