// Describes the WebTorrent tracker for the shared tests and the benchmark: its frames, its test
// applications, and its original server.

import type { CompatApp } from '../../../support/compat/pages.ts'
import type { CompatWire } from '../../../support/compat/wire.ts'

export const WEBTORRENT_FOLDER = 'test/features/compat/tracker/webtorrent'
export const TRACKER_SERVER = `${WEBTORRENT_FOLDER}/server.mjs`

const id = (name: string) => name.padEnd(20, '-')
const announce = (client: string, group: string, more = {}) => ({
  action: 'announce',
  info_hash: id(group),
  peer_id: id(client),
  ...more,
})
const offers = (sdp: string) => ({
  numwant: 1,
  offers: [{ offer_id: id('offer'), offer: { type: 'offer', sdp } }],
})
const answer = (to: string, sdp: string) => ({
  to_peer_id: id(to),
  offer_id: id('offer'),
  answer: { type: 'answer', sdp },
})

export const wire: CompatWire = {
  name: 'tracker',
  path: () => '/compat/tracker',
  greeting: (client, group) => JSON.stringify(announce(client, group)),
  message: (from, to, group, text) => JSON.stringify(announce(from, group, answer(to, text))),
  echo: (client, text) =>
    [announce(client, `e${client}`), announce(client, `e${client}`, answer(client, text))].map(
      (frame) => JSON.stringify(frame),
    ),
  samples: [
    announce('mallory', 'honest', { left: 0, ...offers('v=0') }),
    announce('bob', 'honest', { event: 'stopped' }),
    announce('bob', 'honest', { event: 'started' }),
    { action: 'scrape', info_hash: [id('honest')] },
  ],
}

/**
 * In a swarm of two members, an offer that is attached to an announce always reaches the other
 * member.
 */
export const announcingWire: CompatWire = {
  ...wire,
  message: (from, _to, group, text) => JSON.stringify(announce(from, group, offers(text))),
}

/** Use several shards, so that the pages of one swarm connect to different objects. */
const edge = { vars: { TRACKER_SHARDS: 4 } }

export const trystero: CompatApp = { module: 'test/features/compat/tracker/trystero-app.ts', edge }
export const webtorrent: CompatApp = {
  module: 'test/features/compat/tracker/webtorrent/app.mjs',
  edge,
  isBroadcast: true,
}
