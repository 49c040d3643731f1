// The application of two-releases.build.test.ts. It is built with each release, so it may use only
// what both of them export.

import { createClient } from 'waypost'
import { getAwareness, openDocument } from 'waypost/documents'
import { openMail } from 'waypost/mail'
import { openTopic } from 'waypost/topics'

const edge = new URLSearchParams(location.search).get('edge')
const waypost = createClient({ edge, auth: '/login' })
const room = waypost.room('team')
const board = openDocument(room)

const channels = {
  chat: room.channel('chat'),
  mail: openMail(waypost).channel('mail'),
  news: openTopic(waypost, 'news'),
}

const received = { chat: [], mail: [], news: [] }
for (const [name, channel] of Object.entries(channels)) {
  channel.on('message', (text) => void received[name].push(text))
}

Object.assign(globalThis, { waypost, room, board, received, getAwareness, ...channels })
