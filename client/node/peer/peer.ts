// Starts an always-on peer, which is a Node client with a persistent identity, bandwidth and disk
// limits, and a list of tasks.

import { isReservedName, isRoomName } from '../../../protocol/core/base/names.ts'
import { isPeerId } from '../../../protocol/core/identity/peer-id.ts'
import { LAYERS } from '../../../protocol/private/directory.ts'
import { configure } from '../../connections/index.ts'
import { checkChoice, getFeatureHost, meet, type Waypost } from '../../core/index.ts'
import { dhtOf } from '../../dht/index.ts'
import { openPrivateRoutes } from '../../private/index.ts'
import { openTopic } from '../../topics/index.ts'
import { connect } from '../index.ts'
import type { AlwaysOnPeer, KeepRequest, PeerOptions } from './api.ts'
import { DISK_MB, MB, UPLOAD_KBPS } from './limits.ts'
import { checkRequest, StorageTasks } from './storage-tasks.ts'
import { type Task, Tasks } from './tasks.ts'

export async function openPeer(
  edge: string | readonly string[],
  options: PeerOptions,
): Promise<AlwaysOnPeer> {
  checkPeerOptions(options)
  const {
    rooms = [],
    topics = [],
    documents = [],
    content = [],
    admins = [],
    password,
    ...rest
  } = options

  const {
    relay,
    hop = false,
    uploadKbps = UPLOAD_KBPS,
    downloadKbps = Infinity,
    diskMb = DISK_MB,
    log = () => {},
    ...node
  } = rest

  const waypost = await connect(edge, { identity: 'peer', ...node })
  try {
    const limits = {
      uploadKbps,
      downloadKbps,
      forwardKbps: uploadKbps,
      peerForwardKbps: uploadKbps / 2,
    }

    await configure(waypost, { mode: 'full', relay: relay ? 'on' : 'off', ...limits })
    const host = getFeatureHost(waypost, 'peer')
    const tasks = new Tasks(log, host.signal)
    const storageTasks = new StorageTasks(waypost, host, tasks, diskMb * MB)
    const secret = password === undefined ? {} : { password }

    for (const name of rooms) {
      tasks.add(roomTask(waypost, name, secret))
    }

    for (const name of topics) {
      tasks.add(topicTask(waypost, name, secret))
    }

    if (hop !== false) {
      tasks.add(hopTask(waypost, hop, log))
    }

    for (const document of documents) {
      tasks.add(storageTasks.taskOf({ document }))
    }

    for (const cid of content) {
      tasks.add(storageTasks.taskOf({ content: cid }))
    }

    await storageTasks.restore()

    if (admins.length > 0 || tasks.status.some(({ kind }) => kind === 'content')) {
      tasks.add(downloadRoom(waypost))
    }

    waypost.channel<KeepRequest, string>('keep').on('message', async (request, { from }) => {
      if (!admins.includes(from.id)) {
        return 'refused: this id is not an admin of the peer'
      }

      return storageTasks.request(request).then(
        () => 'accepted',
        ({ message }) => {
          log(`refused a request of ${from.id}: ${message}`)
          return `refused: ${message}`
        },
      )
    })

    return {
      waypost,
      get tasks() {
        return tasks.status
      },
      close: waypost.close,
      [Symbol.asyncDispose]: waypost.close,
    }
  } catch (error) {
    await waypost.close()
    throw error
  }
}

function roomTask(waypost: Waypost, name: string, secret: { readonly password?: string }): Task {
  const start = async () => {
    const room = await waypost.join(name, secret)
    return { isOver: () => room.state === 'closed', stop: room.close }
  }

  return { kind: 'room', name, start }
}

function topicTask(waypost: Waypost, name: string, secret: { readonly password?: string }): Task {
  const start = async () => {
    const topic = await openTopic(waypost, name, secret)
    topic.on('message', () => {}) // Without a listener, messages would be buffered.
    return { isOver: () => topic.state === 'closed', stop: () => topic.close() }
  }

  return { kind: 'topic', name, start }
}

function hopTask(
  waypost: Waypost,
  hop: NonNullable<PeerOptions['hop']>,
  log: (line: string) => void,
): Task {
  const start = async () => {
    const routes = await openPrivateRoutes(waypost, { hop })
    let last = ''

    // Private routes recover by themselves, so this check only logs their state.
    const isOver = () => {
      const { layer } = routes.status()
      const line =
        layer === undefined
          ? 'hop: waiting for a slot in the directory'
          : `hop: in the ${layer} layer`
      if (line !== last) {
        log(line)
      }

      last = line
      return false
    }

    return { isOver, stop: routes.close }
  }

  return { kind: 'hop', name: 'of private routes', start }
}

/**
 * Stays in an announced room where other peers can download our content. The room is hidden, so
 * those peers cannot reach our channels through it.
 */
function downloadRoom(waypost: Waypost): Task {
  const name = `downloads ${waypost.id.slice(-16)}`
  const start = async () => {
    const room = meet(getFeatureHost(waypost, 'peer'), name)
    await room.wait()
    await dhtOf(waypost).announce({ rooms: [name], mailbox: true })

    return { isOver: () => room.state === 'closed', stop: async () => room.leave() }
  }

  return { kind: 'room', name, start }
}

function checkPeerOptions(options: PeerOptions): void {
  for (const name of ['rooms', 'topics', 'documents', 'content', 'admins'] as const) {
    if (!Array.isArray(options[name] ?? [])) {
      throw new TypeError(`startPeer: ${name} must be a list`)
    }
  }

  const { rooms = [], topics = [], documents = [], content = [], admins = [] } = options
  for (const name of [...rooms, ...topics]) {
    if (typeof name !== 'string' || !isRoomName(name) || isReservedName(name)) {
      throw new RangeError(`startPeer: ${JSON.stringify(name)} is not a valid room or topic name`)
    }
  }

  if (typeof (options.hop ?? false) !== 'boolean') {
    checkChoice('startPeer: the layer of a hop', options.hop, LAYERS)
  }

  for (const id of admins) {
    if (!isPeerId(id)) {
      throw new RangeError(
        `startPeer: the admin ${JSON.stringify(id)} is not a peer id; use waypost.id`,
      )
    }
  }

  for (const document of documents) {
    checkRequest({ document })
  }

  for (const cid of content) {
    checkRequest({ content: cid })
  }

  for (const name of ['uploadKbps', 'downloadKbps', 'diskMb'] as const) {
    const value = options[name] ?? 1
    if (!Number.isFinite(value) || value <= 0) {
      throw new RangeError(`startPeer: ${name} must be a number above 0`)
    }
  }
}
