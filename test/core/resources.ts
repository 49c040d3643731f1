// The core's accounting: what each part must have released once it has no work left. Properties and
// schedules end by checking these lists, so add every new counter or queue here.

import type { Resources } from '../support/released.ts'

export const LINK: Resources = [
  'bytesInFlight',
  { '#sendingLanes.*': ['waitingMessages', 'inFlight', { timer: ['dueAtMs'] }] },
  { '#incoming': ['#pendingAcks', { '#unread.*': ['bytes'] }] },
  { '#incoming.#receiving.lanes.*': ['#reorderBuffer', '#reorderBytes', '#awaitingVerdict'] },
]

export const STREAMS: Resources = [
  { '#streams': ['#streams', '#localCount'] },
  { '#inFlight': ['#bySendId', { '#pacer': ['bytesInFlight'] }] },
  'wakeAtMs',
]

export const SEND_QUEUE: Resources = [
  '#urgent',
  '#reliable',
  '#waitingBytes',
  '#reliableMemoryBytes',
]

export const KEY_EXCHANGE: Resources = [
  { '#handshakes': ['#answers'] },
  { '#paths': ['all'] },
  { '#joins': ['#outgoing', '#incoming'] },
]

export const ROOM_OUTBOX: Resources = [
  '#unsettledSends',
  '#awaitingEdgeCount',
  '#offlineSends',
  '#ackDeadlines',
  { '#logWriter': ['#attempts', '#attemptBytes'] },
  { '#sequences.*': ['retained'] },
  { '#members.*': ['pendingBytes'] },
]

export const ROOM_INBOX: Resources = [
  '#waitingSinceMs',
  { '#senders.*.sequences.*': ['#waitingBytes', '#waitingByNumber'] },
]

export const MEMBERSHIP: Resources = [
  { '#held': ['#bySender', '#bytes'] },
  { '#joinWait': ['#awaited'] },
]

const CHANNELS: Resources = [
  { sender: ['unsent'] },
  { '#budget': ['#totalBytes', '#bytesByPeer'] },
  '#creatorByName',
  '#unfinished',
  { '#requests': ['#outgoing', '#incoming'] },
]

const ROOM_DELIVERY: Resources = [
  '#callsBySendId',
  '#linkSends',
  { '#frames': ['#opening', '#attemptsByToken'] },
  { '#outbox': ROOM_OUTBOX },
]

const PEER_LINK: Resources = [
  { '#deliveries': ['#pending'] },
  { '#machine': ['bytesInFlight', { '#incoming.#unread.*': ['bytes'] }] },
  { '#secure': ['#heldRecords', '#heldBytes', '#decryptingBytes'] },
]

/** A client that is still in its rooms, and whose calls have all settled. */
export const IDLE_CLIENT: Resources = [
  { rooms: ['#leaving'] },
  { 'rooms.views.*': [{ channels: CHANNELS, delivery: ROOM_DELIVERY, '#machine': MEMBERSHIP }] },
  { 'rooms.views.*.receiver.#inbox.#machine': ROOM_INBOX },
  { 'rooms.all.*.connection': ['#encrypting', { 'machine.outgoing': SEND_QUEUE }] },
  { 'links.all.*': PEER_LINK },
  { 'streams.#streamsByLink.*': ['#open', { '#machine': STREAMS }] },
]

export const CLOSED_CLIENT: Resources = [{ rooms: ['byName', 'views', 'all'] }, { links: ['all'] }]
