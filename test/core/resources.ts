// The core's accounting: what each part must have released once it has no work left. Properties and
// schedules end by checking these lists, so add every new counter or queue here.

import type { Resources } from '../support/released.ts'

export const LINK: Resources = [
  'waitingMessages',
  'unsettledBytes',
  { '#lanes.*.flow': ['bytesInFlight'] },
  { '#options.received.sequences.*': ['#early', '#earlyBytes', 'unreadBytes'] },
]

export const STREAMS: Resources = [
  { '#streams': ['#streams', '#localCount'] },
  { '#inFlight': ['#bySendId', '#unacknowledgedBytes', { pacer: ['#bytesInFlight'] }] },
  'wakeAtMs',
]

export const SEND_QUEUE: Resources = [
  '#urgent',
  '#reliable',
  '#waitingBytes',
  '#reliableMemoryBytes',
]

export const MEMBERSHIP: Resources = [
  { '#held': ['#bySender', '#bytes'] },
  { '#joinWait': ['#awaited'] },
]

const CHANNELS: Resources = [
  'unsent',
  { budget: ['#totalBytes', '#bytesByPeer'] },
  '#creatorByName',
  'unfinished',
  { requests: ['#outgoing', '#incoming'] },
]

const ROOM_TRANSPORT: Resources = [
  '#calls',
  '#linkSends',
  '#waiting',
  { '#outbox': ['#drafts', '#pending', '#submitted'] },
  { '#keys': ['#wishes'] },
  { '#senders.*': ['opening', 'openingBytes', { inbox: ['opening', '#added', '#heldBytes'] }] },
]

const PEER_LINK: Resources = [{ '#machine': LINK, '#secure': ['#openingBytes'] }]

const IDLE_PEERING: Resources = [
  { 'rooms.*': [{ channels: CHANNELS, transport: ROOM_TRANSPORT, '#machine': MEMBERSHIP }] },
  { 'connections.*': ['#leaving', '#encrypting', { 'machine.outgoing': SEND_QUEUE }] },
  { '#links.all.*': PEER_LINK },
  { '#links.backlog': ['#entries', '#bytes'] },
  { '#streams.#streamsByLink.*': ['#open', { '#machine': STREAMS }] },
]

/** A client that is still in its rooms, and whose calls have all settled. */
export const IDLE_CLIENT: Resources = [{ '#peering': IDLE_PEERING }]

export const CLOSED_CLIENT: Resources = [
  { '#peering': ['rooms', 'connections', { '#links': ['all'] }] },
]
