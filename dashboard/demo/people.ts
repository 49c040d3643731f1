// Everyone else in the room: how messages reach them, how long a round trip takes, and why there is no direct connection.

import type { Peer, Room, Status, Waypost } from '../../client/index.ts'
import { find, make, setText } from '../dom.ts'
import { count, milliseconds } from '../format.ts'
import { dotOf, nameOf, type Profile } from './profile.ts'

const ROWS_MAX = 50

const NOT_DIRECT: Readonly<Record<string, string>> = {
  'relay-only': 'one of you uses the relay only',
  'no-webrtc': 'one of the browsers has no WebRTC',
  'too-many': 'one of you has all the connections it may have',
  'no-answer': 'the peer did not answer',
  'no-path': 'no pair of addresses worked in time',
  'ice-failed': 'a firewall or NAT is in the way',
  'not-supported': 'the browsers do not understand each other',
}

export function showPeople(waypost: Waypost, room: Room<Profile>): void {
  const { links } = waypost.status()
  const rows = room.peers.slice(0, ROWS_MAX).map((peer) => rowOf(peer, room, links))
  const hidden = room.peers.length - rows.length
  if (hidden > 0) rows.push(make('li', { class: 'empty' }, `and ${count(hidden)} more`))
  setText(find(document, '#people-count', HTMLElement), count(room.peers.length))
  find(document, '#people-empty', HTMLElement).hidden = rows.length > 0
  replaceChanged(find(document, '#people', HTMLElement), rows)
}

function rowOf(peer: Peer<Profile>, room: Room<Profile>, links: Status['links']): HTMLLIElement {
  const { via, roundTripMs } = peer
  const notDirect = links.find((link) => link.peer === peer.id)?.notDirect
  const tone = via === undefined ? 'bad' : via === 'direct' ? 'good' : 'relay'
  return make(
    'li',
    { class: 'person', 'data-via': via ?? 'none' },
    make('span', { class: 'wire' }, dotOf(room), dotOf(peer)),
    make('bdi', { class: 'name' }, nameOf(peer)),
    make('span', { class: 'badge', 'data-tone': tone }, via ?? 'away'),
    make('span', { class: 'trip' }, roundTripMs === undefined ? '– ms' : `${milliseconds(roundTripMs)} ms`),
    make('span', { class: 'way' }, wayOf(via, notDirect)),
  )
}

function wayOf(via: Peer['via'], notDirect: string | undefined): string {
  if (via === 'direct') return 'Connected directly'
  if (notDirect !== undefined) return `Not direct: ${NOT_DIRECT[notDirect] ?? notDirect}`
  return via === undefined
    ? 'Cannot be reached at the moment'
    : 'Through the edge, until a direct connection is open'
}

/** Keeps unchanged rows, so that text selected in them stays selected. */
function replaceChanged(list: HTMLElement, rows: readonly HTMLElement[]): void {
  rows.forEach((row, at) => {
    const shown = list.children[at]
    if (shown === undefined) list.append(row)
    else if (!shown.isEqualNode(row)) shown.replaceWith(row)
  })
  while (list.children.length > rows.length) list.lastElementChild?.remove()
}
