// The tasks with which an always-on peer (peer.ts) takes part in the network: it stays in rooms and
// topics, and serves as a hop. tasks.ts starts each task, and starts it again when it is over.

import { DEFAULT_TIMEOUT_MS } from '../../../protocol/core/base/timeouts.ts'
import { getFeatureHost, meet, type ReadyWaypost } from '../../core/index.ts'
import { requireDht } from '../../dht/index.ts'
import { openPrivateRoutes } from '../../private/index.ts'
import { openTopic } from '../../topics/index.ts'
import type { PeerOptions } from './api.ts'
import type { Task } from './tasks.ts'

interface PasswordOption {
  readonly password?: string
}

export function roomTask(waypost: ReadyWaypost, name: string, joinOptions: PasswordOption): Task {
  const start = async () => {
    const room = await waypost.room(name, { ...joinOptions, timeoutMs: DEFAULT_TIMEOUT_MS }).ready
    return { check: () => checkState(room), stop: room.close }
  }

  return { kind: 'room', name, start }
}

export function topicTask(waypost: ReadyWaypost, name: string, joinOptions: PasswordOption): Task {
  const start = async () => {
    const topic = await openTopic(waypost, name, { ...joinOptions, timeoutMs: DEFAULT_TIMEOUT_MS })
      .ready
    topic.on('message', () => {}) // Without a listener, messages would be buffered.
    return { check: () => checkState(topic), stop: () => topic.close() }
  }

  return { kind: 'topic', name, start }
}

/** Serves as a hop, which forwards other peers' traffic along private (onion) routes. */
export function hopTask(
  waypost: ReadyWaypost,
  hop: NonNullable<PeerOptions['hop']>,
  log: ((line: string) => void) | undefined,
): Task {
  const start = async () => {
    const routes = await openPrivateRoutes(waypost, { hop })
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
export function downloadRoomTask(waypost: ReadyWaypost): Task {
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
