// The core's accounting: what each part must have released once it has no work left. Properties and
// schedules end by checking these lists, so add every new counter or queue here.

import type { Resources } from '../support/released.ts'

export const LINK: Resources = [
  'bytesInFlight',
  '#pendingAcks',
  { '#unread.*': ['bytes'] },
  { '#sending.*': ['waitingMessages', 'inFlight', 'resendAtMs'] },
  { '#receiving.lanes.*': ['#early', '#earlyBytes', '#undecided'] },
]

export const STREAMS: Resources = [
  '#streams',
  '#localCount',
  '#unsettled',
  '#unsettledBytes',
  'wakeAtMs',
]

export const SEND_QUEUE: Resources = ['#urgent', '#relayed', '#bytes', '#relayedCost']

export const KEY_EXCHANGE: Resources = ['#answers', { '#paths': ['#paths', '#incomingJoins'] }]

export const GROUP_SESSION: Resources = ['#openingBytes', { '#budget': ['#bytes'] }]

export const ROOM_OUTBOX: Resources = [
  '#unsettled',
  '#unconfirmed',
  '#unsent',
  '#deadlines',
  '#appends',
  '#appendBytes',
  { '#streams.*': ['retained'] },
  { '#members.*': ['pendingBytes'] },
]

export const ROOM_INBOX: Resources = ['#stuck', '#waitingBytes']

export const MEMBERSHIP: Resources = [{ '#held': ['#bySender', '#bytes'] }, '#awaited']

const CHANNELS: Resources = [
  'unsent',
  '#waitingBytes',
  '#waitingBytesOf',
  '#chargedTo',
  '#busy',
  { '#requests': ['#waiting', '#unanswered'] },
]

const ROOM_DELIVERY: Resources = [
  '#pending',
  '#unfinished',
  { '#frames': ['#opening', '#appends'] },
  { '#outbox.#machine': ROOM_OUTBOX, '#inbox.#machine': ROOM_INBOX },
]

const PEER_LINK: Resources = [
  { '#deliveries': ['#open'] },
  { '#link': ['bytesInFlight', { '#unread.*': ['bytes'] }] },
  { '#secure': ['#held', '#heldBytes', '#openingBytes'] },
]

/** A client that is still in its rooms, and whose calls have all settled. */
export const IDLE_CLIENT: Resources = [
  '#leaving',
  { 'views.*': [{ channels: CHANNELS, delivery: ROOM_DELIVERY, '#machine': MEMBERSHIP }] },
  { 'allRooms.*.connection': ['#sealing', { 'machine.outgoing': SEND_QUEUE }] },
  { 'links.all.*': PEER_LINK },
  { 'streams.#links.*': ['#open', { '#machine': STREAMS }] },
]

export const CLOSED_CLIENT: Resources = ['rooms', 'views', 'allRooms', { links: ['all'] }]
