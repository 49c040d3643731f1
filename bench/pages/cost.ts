// The apps whose use `npm run cost` meters. bench/cost/scenarios.ts opens one in each tab, and
// calls its actions as a user would.

import { createRelativePositionFromTypeIndex } from 'yjs'
import { openDht } from '../../client/dht.ts'
import { getAwareness, openDocument } from '../../client/features/documents/index.ts'
import { openTopic } from '../../client/features/topics/index.ts'
import { createClient } from '../../client/index.ts'
import type { MailStatus } from '../../client/mail/index.ts'
import { openMail } from '../../client/mail.ts'
import { openTeamChat } from './team-chat.ts'

export interface AppOptions {
  readonly edge: string
  readonly user: string
  readonly room: string
  readonly token: string | undefined
  /** The secret from which a logged-in user's identity is derived. */
  readonly secret: string | undefined
  readonly relayOnly: boolean
}

export type Apps = typeof APPS

declare global {
  var costApps: Apps
  /** Calls the login handler as this page's user, without a preflight. */
  var callHandler: (body: string) => Promise<{ status: number; text: string }>
}

const MESSAGE = 'A chat message of an ordinary length.'
const PASSWORD = '7c0f6a52-93d1-4b8e-a6f4-2d5e81c3b907'
const PROFILE_BYTES = 1_000

const sleep = (ms: number) => new Promise((resolve) => setTimeout(resolve, ms))

function identityOf({ user, secret }: AppOptions) {
  return secret === undefined ? user : { name: user, secret: async () => secret }
}

function connect(
  { edge, token, relayOnly }: AppOptions,
  more: { identity?: ReturnType<typeof identityOf> } = {},
) {
  return createClient({ edge, relayOnly, ...(token && { token: () => token }), ...more }).ready
}

const APPS = {
  async partyserver({ edge, room }: AppOptions) {
    const socket = new WebSocket(`${edge.replace('http', 'ws')}/parties/chat/${room}`)
    const paths: string[] = []
    socket.onmessage = () => paths.push('relay')
    await new Promise((onopen, onerror) => Object.assign(socket, { onopen, onerror }))

    return { send: async () => socket.send(MESSAGE), paths }
  },

  async chat(options: AppOptions) {
    const waypost = await connect(options)
    const room = waypost.room(options.room, { presence: { name: options.user } })
    const chat = room.channel('chat')
    const paths: string[] = []
    chat.on('message', (_, { via }) => void paths.push(via))
    await room.ready

    const send = async () => void (await chat.send(MESSAGE))
    return { send, paths, isOnline: () => room.state === 'online' }
  },

  team({ edge }: AppOptions) {
    const auth = async ({ body }: RequestInit) => {
      const { status, text } = await callHandler(body as string)
      return new Response(text || null, { status })
    }

    return openTeamChat(createClient({ edge, auth }), MESSAGE)
  },

  async document(options: AppOptions) {
    const waypost = await connect(options, { identity: identityOf(options) })
    const room = waypost.room(options.room, options.secret ? {} : { password: PASSWORD })
    const notes = await openDocument(room).ready
    const text = notes.doc.getText()
    const awareness = getAwareness(notes)
    awareness.setLocalStateField('user', { name: options.user })

    /** An editor's cursor is a relative position, which changes with a click but not with a key. */
    async function type(keyDelaysMs: readonly number[]) {
      const position = createRelativePositionFromTypeIndex(text, text.length, -1)
      awareness.setLocalStateField('cursor', { anchor: position, head: position })

      for (const delayMs of keyDelaysMs) {
        await sleep(delayMs)
        text.insert(text.length, MESSAGE.charAt(text.length % MESSAGE.length))
      }
    }

    return { type, text, sync: () => notes.sync(), isOnline: () => notes.state === 'online' }
  },

  async mail(options: AppOptions) {
    const waypost = await connect(options, { identity: identityOf(options) })
    const channel = openMail(waypost).channel('dm')
    const received: unknown[] = []
    channel.on('message', (message) => void received.push(message))

    const report = () => waypost.status().report as { mail?: MailStatus }
    const isOnline = () => report().mail?.state === 'open'
    while (!isOnline()) {
      await sleep(100)
    }

    const send = async (to: string) => void (await channel.send(MESSAGE, { to }))
    return { id: waypost.id, send, received, isOnline }
  },

  async topic(options: AppOptions) {
    const topic = await openTopic(await connect(options), options.room).ready
    return { isOnline: () => topic.state === 'online' }
  },

  async dht(options: AppOptions) {
    const waypost = await connect(options)
    const dht = await openDht(waypost).ready

    return {
      id: waypost.id,
      async publish() {
        const profile = crypto.getRandomValues(new Uint8Array(PROFILE_BYTES))
        await dht.publish('profile', await dht.put(profile))
      },
      async read(publisher: string) {
        const { value } = await dht.resolve(publisher, 'profile')
        await dht.get(String(value))
      },
    }
  },
}

globalThis.costApps = APPS
