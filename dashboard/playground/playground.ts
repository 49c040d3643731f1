// The state of the page: whether it has started, which switches are on, and the current story.

import { describePeers } from '../monitoring/known-peers.ts'
import { ADD_PEERS, EXPERIMENTS, type Experiment, type Script, WELCOME } from './experiments.ts'
import { Stage } from './stage.ts'
import { Story } from './story.ts'
import { takeOverFromOtherTabs } from './visit.ts'

type State =
  | { readonly phase: 'starting' }
  | { readonly phase: 'ready'; readonly stage: Stage }
  | { readonly phase: 'stopped'; readonly reason: string }

export class Playground {
  state: State = { phase: 'starting' }
  experiment = WELCOME
  story: Story | undefined
  readonly switchedOn = new Set<Experiment>()
  readonly #onChange: () => void
  #running = new AbortController()
  #playing = new AbortController()

  constructor(onChange: () => void) {
    this.#onChange = onChange
  }

  async start(): Promise<void> {
    if (!isSecureContext) {
      this.stop('Open this page over HTTPS or on localhost. Mail and documents need a secure page.')
      return
    }

    this.#running = new AbortController()
    const { signal } = this.#running
    this.state = { phase: 'starting' }
    this.#onChange()

    takeOverFromOtherTabs(signal, () => this.stop('Ada and Bob have moved to another tab.'))

    try {
      const stage = await Stage.open(signal, this.#onChange)
      signal.throwIfAborted()

      for (const { name, room, waypost } of [stage.ada, stage.bob]) {
        describePeers({ [waypost.id]: { name } })
        room.on('state', (state, error) => {
          if (state === 'closed' && error !== undefined && !signal.aborted) {
            this.stop(`${name} was disconnected: ${error.message}`)
          }
        })
      }

      this.state = { phase: 'ready', stage }
      void this.#play(stage, WELCOME, WELCOME.start)
    } catch (error) {
      if (!signal.aborted) {
        this.stop(`Ada and Bob could not connect: ${(error as Error).message}`)
      }
    }
  }

  stop(reason: string): void {
    this.#playing.abort()
    this.#running.abort()

    this.state = { phase: 'stopped', reason }
    this.experiment = WELCOME
    this.story = undefined
    this.switchedOn.clear()
    this.#onChange()
  }

  toggle(experiment: Experiment): void {
    if (this.state.phase !== 'ready') {
      return
    }
    const { stage } = this.state

    if (experiment.stop !== undefined && this.switchedOn.has(experiment)) {
      this.#switchOff(stage, experiment)
      void this.#play(stage, experiment, experiment.stop)
      return
    }

    for (const other of EXPERIMENTS) {
      if (this.switchedOn.has(other) && prevents(other, experiment)) {
        this.#switchOff(stage, other)
      }
    }
    if (experiment.stop !== undefined) {
      this.switchedOn.add(experiment)
    }
    void this.#play(stage, experiment, experiment.start)
  }

  #switchOff(stage: Stage, experiment: Experiment): void {
    this.switchedOn.delete(experiment)

    if (experiment.outage !== undefined) {
      stage.setOutage(undefined)
    } else if (experiment === ADD_PEERS) {
      stage.removeGuests()
    }
  }

  async #play(stage: Stage, experiment: Experiment, script: Script): Promise<void> {
    this.#playing.abort()
    this.#playing = new AbortController()

    if (this.experiment !== experiment) {
      this.#correctSwitch(stage)
    }

    const story = new Story(this.#playing.signal, this.#onChange)
    this.experiment = experiment
    this.story = story

    await story.play(async () => {
      await story.step('Connecting', async () => {
        await story.until(() => stage.outage !== undefined || isConnected(stage))
        return undefined
      })
      return script(stage, story)
    })

    if (this.story === story) {
      this.#correctSwitch(stage)
    }
  }

  /** A story can fail, or be interrupted, before its switch has taken effect. */
  #correctSwitch(stage: Stage): void {
    if (!isInEffect(stage, this.experiment)) {
      this.switchedOn.delete(this.experiment)
      this.#onChange()
    }
  }
}

/**
 * Every experiment should work with one click, so it first ends an outage that is in its way. Only
 * the relay can carry the experiments that have no outage of their own.
 */
function prevents({ outage }: Experiment, next: Experiment): boolean {
  return outage !== undefined && (outage !== 'direct' || next.outage !== undefined)
}

function isInEffect(stage: Stage, experiment: Experiment): boolean {
  if (experiment === ADD_PEERS) {
    return stage.hasGuests
  }
  return experiment.outage === undefined || experiment.outage === stage.outage
}

function isConnected({ ada, bob }: Stage): boolean {
  return [ada, bob].every(
    ({ room, friend, notes }) => room.state === 'connected' && friend && notes.shared.synced,
  )
}
