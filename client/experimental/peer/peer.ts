// Starts an always-on peer, which is a Node client with a persistent identity, and limits on its
// bandwidth and disk use. Each duty in its options, such as staying in a room or keeping a document
// (storage-tasks.ts), becomes a task, which tasks.ts supervises and restarts. The peer's admins can
// add and remove documents and content while it runs.

import { isReservedName, isRoomName } from '../../../protocol/core/base/names.ts'
import { DEFAULT_TIMEOUT_MS } from '../../../protocol/core/base/timeouts.ts'
import { isPeerId } from '../../../protocol/core/identity/peer-id.ts'
import { LAYERS } from '../../../protocol/experimental/private/directory.ts'
import { requireDht } from '../../dht/index.ts'
import { configure } from '../../features/connections/index.ts'
import { createClient } from '../../features/node/index.ts'
import { openTopic } from '../../features/topics/index.ts'
import { checkChoice, getFeatureHost, meet, type ReadyWaypost } from '../../host/index.ts'
import { openPrivateRoutes } from '../private/index.ts'
import type { AlwaysOnPeer, KeepRequest, PeerOptions } from './api.ts'
import { DISK_MB, MB, UPLOAD_KBPS } from './limits.ts'
import { parseKeepRequest, StorageTasks } from './storage-tasks.ts'
import { type Task, Tasks } from './tasks.ts'

/**
 * Starts a peer that stays online to keep topics, documents and content available. Resolves without
 * waiting for the edge; its tasks start as soon as the edge is reachable.
 *
 * @example
 * const peer = await startPeer('https://edge.example.com', { topics: ['news'], diskMb: 500 })
 * console.log(peer.waypost.id, peer.tasks)
 */
export async function startPeer(
  edge: string | readonly string[],
  options: PeerOptions = {},
): Promise<AlwaysOnPeer> {
  checkPeerOptions(options)

  const { diskMb = DISK_MB, admins = [], log = () => {} } = options

  const defaults = { identity: 'peer', timeoutMs: DEFAULT_TIMEOUT_MS }
  const waypost = await createClient({ edge, ...defaults, ...withoutPeerOptions(options) }).ready
  try {
    await limitBandwidth(waypost, options)

    const host = getFeatureHost(waypost, 'peer')
    const tasks = new Tasks(log, host.signal)
    const storageTasks = new StorageTasks(waypost, host, tasks, diskMb * MB)

    for (const task of configuredTasks(waypost, storageTasks, options)) {
      tasks.add(task)
    }

    await storageTasks.restore()

    // Other peers need a room in which to download our content. We join it even without content if
    // there are admins, because they may add some at any time.
    const mayHaveContent = admins.length > 0 || tasks.status.some(({ kind }) => kind === 'content')
    if (mayHaveContent) {
      tasks.add(downloadRoomTask(waypost))
    }

    answerAdmins(waypost, storageTasks, options)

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

function limitBandwidth(waypost: ReadyWaypost, options: PeerOptions) {
  const { relay, uploadKbps = UPLOAD_KBPS, downloadKbps = Infinity } = options

  return configure(waypost, {
    mode: 'full',
    relay: relay ? 'on' : 'off',
    uploadKbps,
    downloadKbps,
    // Forwarding may use the whole upload, but no single peer gets more than half of it.
    forwardKbps: uploadKbps,
  })
}

function configuredTasks(
  waypost: ReadyWaypost,
  storage: StorageTasks,
  options: PeerOptions,
): Task[] {
  const { rooms = [], topics = [], documents = [], content = [], hop = false, password } = options
  const joinOptions = password === undefined ? {} : { password }

  return [
    ...rooms.map((name) => roomTask(waypost, name, joinOptions)),
    ...topics.map((name) => topicTask(waypost, name, joinOptions)),
    ...(hop === false ? [] : [hopTask(waypost, hop, options.log)]),
    ...documents.map((document) => storage.createTask({ document })),
    ...content.map((cid) => storage.createTask({ content: cid })),
  ]
}

/** Lets the admins add and remove documents and content, by messages on the 'keep' channel. */
function answerAdmins(waypost: ReadyWaypost, storage: StorageTasks, options: PeerOptions): void {
  const { admins = [], log } = options

  waypost.channel<KeepRequest, string>('keep').on('message', async (request, { from }) => {
    if (!admins.includes(from.id)) {
      return 'refused: this id is not an admin of the peer'
    }

    try {
      await storage.handleRequest(request)
      return 'accepted'
    } catch (error) {
      const { message } = error as Error
      log?.(`refused a request of ${from.id}: ${message}`)
      return `refused: ${message}`
    }
  })
}

// ---- the tasks with which the peer takes part in the network ------------------------------------

interface PasswordOption {
  readonly password?: string
}

function roomTask(waypost: ReadyWaypost, name: string, joinOptions: PasswordOption): Task {
  const start = async () => {
    const room = await waypost.room(name, { ...joinOptions, timeoutMs: DEFAULT_TIMEOUT_MS }).ready
    return { check: () => checkState(room), stop: room.close }
  }

  return { kind: 'room', name, start }
}

function topicTask(waypost: ReadyWaypost, name: string, joinOptions: PasswordOption): Task {
  const start = async () => {
    const topic = await openTopic(waypost, name, { ...joinOptions, timeoutMs: DEFAULT_TIMEOUT_MS })
      .ready
    topic.on('message', () => {}) // Without a listener, messages would be buffered.
    return { check: () => checkState(topic), stop: () => topic.close() }
  }

  return { kind: 'topic', name, start }
}

/** Serves as a hop, which forwards other peers' traffic along private (onion) routes. */
function hopTask(
  waypost: ReadyWaypost,
  hop: NonNullable<PeerOptions['hop']>,
  log: ((line: string) => void) | undefined,
): Task {
  const start = async () => {
    // With a timeout, the task's status shows why it has not started.
    const routes = await openPrivateRoutes(waypost, { hop, timeoutMs: DEFAULT_TIMEOUT_MS }).ready
    let lastLine = ''

    // Private routes recover by themselves, so this check only logs their state.
    const check = () => {
      const { layer } = routes.status()
      const line =
        layer === undefined
          ? 'hop: waiting for a slot in the directory'
          : `hop: in the ${layer} layer`
      if (line !== lastLine) {
        log?.(line)
      }

      lastLine = line
      return 'running' as const
    }

    return { check, stop: routes.close }
  }

  // A task's title is its kind followed by its name: "hop of private routes".
  return { kind: 'hop', name: 'of private routes', start }
}

/**
 * Stays in a room where other peers can download our content, and publishes its name in the DHT.
 * We enter it with `meet` instead of `room`, so those peers cannot reach our channels through it.
 */
function downloadRoomTask(waypost: ReadyWaypost): Task {
  const name = `downloads ${waypost.id.slice(-16)}`
  const start = async () => {
    const room = meet(getFeatureHost(waypost, 'peer'), name)
    await room.wait()
    await requireDht(waypost).announce({ rooms: [name], mailbox: true })

    return { check: () => checkState(room), stop: async () => room.leave() }
  }

  return { kind: 'room', name, start }
}

/** A task in a room or topic is over when that has closed. */
function checkState({ state }: { readonly state: string }): 'running' | 'over' {
  return state === 'closed' ? 'over' : 'running'
}

// ---- options ------------------------------------------------------------------------------------

/** `createClient` refuses unknown options, so we take out the peer's duties and limits. */
function withoutPeerOptions(options: PeerOptions) {
  const { rooms, topics, documents, content, hop, relay, ...withoutDuties } = options
  const { uploadKbps, downloadKbps, diskMb, password, admins, log, ...forClient } = withoutDuties

  return forClient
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

  // `hop` is either a switch or the name of a layer.
  const hop = options.hop ?? false
  if (typeof hop !== 'boolean') {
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
    checkKeepRequest({ document })
  }

  for (const cid of content) {
    checkKeepRequest({ content: cid })
  }

  for (const name of ['uploadKbps', 'downloadKbps', 'diskMb'] as const) {
    const value = options[name]
    if (value === undefined || value === null) {
      continue
    }

    if (!Number.isFinite(value) || value <= 0) {
      throw new RangeError(`startPeer: ${name} must be a number above 0`)
    }
  }
}

/** Throws a TypeError if a document's URL or a CID is invalid. */
function checkKeepRequest(request: KeepRequest): void {
  try {
    parseKeepRequest(request)
  } catch (cause) {
    throw new TypeError(`startPeer: ${(cause as Error).message}`, { cause })
  }
}
