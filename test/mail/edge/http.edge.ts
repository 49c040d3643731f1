// Helpers for edge tests of mailboxes over HTTP.

import { toBase64url } from '../../../protocol/core/base/formats/encoding.ts'
import { encodePutBatch, type PutRequest } from '../../../protocol/mail/put-request.ts'
import { passFor, type TestPass } from '../../support/clients/passes.ts'
import { type Answered, fetchEdge } from '../../support/edge/request.ts'
import type { MailOwner } from '../support/participants.ts'
import { pathOf } from './socket.edge.ts'

export const OCTETS = { 'Content-Type': 'application/octet-stream' }

export function post(
  owner: Pick<MailOwner, 'text' | 'network'>,
  body: Uint8Array,
): Promise<Answered> {
  return fetchEdge(pathOf(owner, '/messages'), { method: 'POST', headers: OCTETS, body })
}

export function put(
  owner: Pick<MailOwner, 'text' | 'network'>,
  ...requests: PutRequest[]
): Promise<Answered> {
  return post(owner, encodePutBatch(requests))
}

export async function asOwner(
  owner: MailOwner,
  rest: string,
  init: RequestInit = {},
  pass: TestPass = {},
): Promise<Answered> {
  const text = await passFor(owner.id, { network: owner.network, ...pass })
  const [path, query] = rest.split('?')
  const whole = pathOf(owner, path) + (query === undefined ? '' : `&${query}`)

  return fetchEdge(whole, {
    ...init,
    headers: { Authorization: `Bearer ${text}`, ...init.headers },
  })
}

export function allows(
  owner: MailOwner,
  keys = [owner.accessKey],
  strangers = true,
): Promise<Answered> {
  const body = JSON.stringify({ keys: keys.map(toBase64url), strangers })
  return asOwner(owner, '/access', {
    method: 'PUT',
    body,
    headers: { 'Content-Type': 'application/json' },
  })
}

export function publishes(owner: MailOwner, publication: Uint8Array): Promise<Answered> {
  return asOwner(owner, '/prekeys', { method: 'PUT', body: publication, headers: OCTETS })
}
