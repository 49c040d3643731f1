// A simulated device: its storage, and tabs that run the client's real replica.

import * as Y from 'yjs'
import type { Storage } from '../../../client/core/identity/storage.ts'
import type { DocumentAccess } from '../../../client/documents/access-types.ts'
import { Replica } from '../../../client/documents/replica.ts'
import { OTHER_TABS, type SyncPeer } from '../../../client/documents/sync-peer.ts'
import type { LogSocket, SocketListener } from '../../../client/documents/sync-types.ts'
import type { Suite } from '../../../protocol/core/crypto/suite.ts'
import type { Random } from '../../sim/random.ts'
import type { ScheduledEvent, World } from '../../sim/simulator.ts'
import { orderedDelay, type SimulatedEdge } from './edge.ts'

export interface Environment {
  readonly world: World
  readonly suite: Suite
  readonly edge: SimulatedEdge
  readonly random: Random
}

export class SimulatedTab {
  replica!: Replica
  isAlive = true
  /** The markers of this tab's edits that it has not yet reported as saved at the edge. */
  readonly marks: string[] = []
  readonly onKill: (() => void)[] = []
  /** The replica's pending alarms and open sockets. */
  readonly alarms = new Set<object>()
  readonly sockets = new Set<LogSocket>()
}

export class SimulatedDevice {
  /** The `version` option of the tabs that are opened from now on. */
  schema = 0
  readonly name: string
  readonly access: DocumentAccess
  readonly tabs = new Set<SimulatedTab>()
  readonly values = new Map<string, Uint8Array>()
  /** The markers of the edits that a tab has reported as saved. */
  readonly saved = { device: new Set<string>(), edge: new Set<string>() }
  isFull = false
  readonly #environment: Environment

  constructor(environment: Environment, name: string, access: DocumentAccess) {
    this.#environment = environment
    this.name = name
    this.access = access
  }

  get replica(): Replica | undefined {
    return [...this.tabs][0]?.replica
  }

  async openTab(): Promise<SimulatedTab> {
    const { world, suite, random, edge } = this.#environment
    const tab = new SimulatedTab()
    const ports = {
      suite,
      storage: this.#storage(tab),
      time: {
        nowMs: () => world.nowMs,
        setAlarm: (atMs: number, ring: () => void) => this.#setAlarm(tab, atMs, ring),
      },
      random: () => random.unit(),
      freeStorage: async () => false,
      connect: (listener: SocketListener) => {
        const socket = this.connect(tab, listener)
        tab.onKill.push(socket.close)
        tab.sockets.add(socket)

        const close = () => {
          tab.sockets.delete(socket)
          socket.close()
        }

        return { ...socket, close }
      },
      onError: (error: unknown) =>
        tab.replica?.doc._transactionCleanups.length === 0 && edge.errors.push(error),
      onDropped: () => {},
      isHidden: () => false,
      dateMs: () => world.nowMs,
    }

    const doc = Object.assign(new Y.Doc({ guid: this.name }), { clientID: random.u32() })
    tab.replica = await Replica.open(ports, this.access, { doc, schema: this.schema })
    tab.replica.presence.identify({ id: this.name, connectionId: String(doc.clientID) })
    tab.replica.setChangeListener(() => this.#noteSaved(tab))
    tab.replica.logSync.connect()

    for (const other of this.tabs) {
      link(this.#environment, [tab, other], true)
    }

    this.tabs.add(tab)
    return tab
  }

  /** Kills the tabs. Any commits in progress are lost. */
  kill(...tabs: SimulatedTab[]): void {
    for (const tab of tabs) {
      tab.isAlive = false
      this.tabs.delete(tab)

      for (const end of tab.onKill) {
        end()
      }
    }
  }

  protected connect(_tab: SimulatedTab, listener: SocketListener): LogSocket {
    return this.#environment.edge.connect(this.name, listener)
  }

  #setAlarm(tab: SimulatedTab, atMs: number, ring: () => void): ScheduledEvent {
    const event = this.#environment.world.at(atMs, () => {
      tab.alarms.delete(event)
      if (tab.isAlive) {
        ring()
      }
    })

    tab.alarms.add(event)

    const cancel = () => {
      tab.alarms.delete(event)
      event.cancel()
    }

    return { atMs: event.atMs, cancel }
  }

  #noteSaved({ replica: { storedCopy, doc }, marks, isAlive }: SimulatedTab): void {
    if (!isAlive || doc._transactionCleanups.length > 0) {
      return
    }

    if (storedCopy.isStored) {
      for (const mark of marks) {
        this.saved.device.add(mark)
      }
    }

    if (storedCopy.pending.size === 0) {
      for (const mark of marks) {
        this.saved.edge.add(mark)
      }
    }

    if (storedCopy.isStored && storedCopy.pending.size === 0) {
      marks.length = 0
    }
  }

  #storage(tab: SimulatedTab): Storage {
    const { world, random } = this.#environment
    const numberIn = (key: string) => Number(key.split('/')[2])
    return {
      listTogether: () => Promise.reject(new Error('not used')),
      get: async (key) => this.values.get(key),
      list: async (folder) =>
        [...this.values]
          .filter(([key]) => key.startsWith(folder))
          .sort(([a], [b]) => numberIn(a) - numberIn(b) || 0),
      commit: (changes) =>
        new Promise((resolve, reject) => {
          world.after(random.exponential(30), () => {
            if (!tab.isAlive) {
              return
            }

            if (this.isFull) {
              return reject(new Error('full'))
            }

            for (const [key, value] of changes) {
              value ? this.values.set(key, value) : this.values.delete(key)
            }

            resolve()
          })
        }),
      lock: async () => () => {},
      fence: () => Promise.reject(new Error('documents use no fence')),
    }
  }
}

/** Links two tabs. Returns a function that breaks the link. */
export function link(
  { world, random }: Environment,
  tabs: [SimulatedTab, SimulatedTab],
  isOneDevice = false,
): () => void {
  let isOpen = true
  const peers = tabs.map((tab, side): SyncPeer => {
    const delay = orderedDelay(world, random)
    return {
      name: isOneDevice ? OTHER_TABS : String(tab.replica.doc.clientID),
      id: tab.replica.membership.self.id,
      deniedRights: () => 0,
      contact: () => ({ id: tab.replica.doc.guid }),
      send: (message) =>
        delay(() => isOpen && tab.replica.receiveFromPeer(peers[1 - side] as SyncPeer, message)),
    }
  })

  const close = () => {
    isOpen = false
    for (const [side, tab] of tabs.entries()) {
      tab.replica.peers.remove(peers[1 - side] as SyncPeer)
    }
  }

  for (const [side, tab] of tabs.entries()) {
    tab.replica.peers.add(peers[1 - side] as SyncPeer)
    tab.onKill.push(close)
  }

  return close
}
