// The state of the page: whether it has started, which switches are on, and the current story.
//
// The *stage* holds the clients of the two demo users, Ada and Bob. An *experiment* is a switch or
// a button on the page, and may cause an *outage*: it cuts the direct connections, all connections
// to the edge, or all of Bob's. A *story* is one run of an experiment's script, shown step by step.

import { sleep } from '../../protocol/core/base/promises.ts'
import { addKnownPeers } from '../monitoring/known-peers.ts'
import type { User } from './device/user.ts'
import type { Outage } from './devices.ts'
import {
  ADD_PEERS,
  EXPERIMENTS,
  type Experiment,
  type Script,
  SEVERAL_OUTAGES,
  WELCOME,
} from './experiments.ts'
import { openStage, openVisitor, type Stage } from './stage.ts'
import { Story } from './story.ts'
import { waitForOtherTabs } from './visit.ts'

type State =
  | { readonly phase: 'starting' }
  | { readonly phase: 'ready'; readonly stage: Stage }
  /** Ada and Bob are in another tab. */
  | { readonly phase: 'visiting'; readonly visitor: User }
  | { readonly phase: 'stopped'; readonly reason: string }

/** After a reload, the previous page takes a moment to let go of Ada and Bob. */
const RELOAD_MS = 1_000

export class Playground {
  #state: State = { phase: 'starting' }
  #experiment = WELCOME
  #story: Story | undefined
  readonly #switchedOn = new Set<Experiment>()
  readonly #onChange: () => void
  /** Aborting it closes the stage. */
  #stageAbort = new AbortController()
  /** Aborting it interrupts the current story. */
  #storyAbort = new AbortController()

  constructor(onChange: () => void) {
    this.#onChange = onChange
  }

  get state(): State {
    return this.#state
  }

  /** The experiment whose story is shown. */
  get experiment(): Experiment {
    return this.#experiment
  }

  get story(): Story | undefined {
    return this.#story
  }

  isSwitchedOn(experiment: Experiment): boolean {
    return this.#switchedOn.has(experiment)
  }

  async start(): Promise<void> {
    if (!isSecureContext) {
      this.stop('Open this page over HTTPS or on localhost. Mail and documents need a secure page.')
      return
    }

    this.#stageAbort = new AbortController()
    const { signal } = this.#stageAbort
    this.#state = { phase: 'starting' }
    this.#onChange()

    try {
      await this.#visitOtherTab(signal)
      const stage = await openStage(signal, this.#onChange)
      signal.throwIfAborted()

      for (const { name, room, waypost } of [stage.ada, stage.bob]) {
        addKnownPeers({ [waypost.id]: { name } })
        room.on('state', (state, error) => {
          if (state === 'closed' && error !== undefined && !signal.aborted) {
            this.stop(`${name} was disconnected: ${error.message}`)
          }
        })
      }

      this.#state = { phase: 'ready', stage }
      void this.#play(stage, WELCOME, WELCOME.start)
    } catch (error) {
      if (!signal.aborted) {
        this.stop(`Ada and Bob could not connect: ${(error as Error).message}`)
      }
    }
  }

  /** While another tab runs Ada and Bob, this one joins them as a third user. */
  async #visitOtherTab(signal: AbortSignal): Promise<void> {
    const visiting = new AbortController()

    const visit = async () => {
      await sleep(RELOAD_MS, visiting.signal)
      const visitor = await openVisitor(visiting.signal, this.#onChange)
      this.#state = { phase: 'visiting', visitor }
      this.#onChange()
    }

    visit().catch((error: Error) => {
      if (!visiting.signal.aborted) {
        this.stop(`This tab could not join Ada and Bob: ${error.message}`)
      }
    })

    await waitForOtherTabs(signal).finally(() => visiting.abort())
    this.#state = { phase: 'starting' }
    this.#onChange()
  }

  stop(reason: string): void {
    this.#storyAbort.abort()
    this.#stageAbort.abort()

    this.#state = { phase: 'stopped', reason }
    this.#experiment = WELCOME
    this.#story = undefined
    this.#switchedOn.clear()
    this.#onChange()
  }

  /** Handles a click on an experiment's switch or button, and plays the story that follows. */
  toggle(experiment: Experiment): void {
    if (this.#state.phase !== 'ready') {
      return
    }

    const { stage } = this.#state
    this.#finishPreviousSwitch(stage, experiment)

    if (experiment.stop !== undefined && this.#switchedOn.has(experiment)) {
      this.#stopExperiment(stage, experiment, experiment.stop)
    } else {
      this.#startExperiment(stage, experiment)
    }
  }

  #startExperiment(stage: Stage, experiment: Experiment): void {
    const { outage } = experiment
    const isSwitch = experiment.stop !== undefined
    if (isSwitch) {
      this.#switchedOn.add(experiment)
    }

    // Normally the script itself starts the outage, and it assumes that everything else works. If
    // there is another outage already, we start this one ourselves and play a general story.
    if (outage !== undefined && hasOtherOutage(stage, outage)) {
      stage.devices.cut(outage)
      void this.#play(stage, SEVERAL_OUTAGES, SEVERAL_OUTAGES.start)
      return
    }

    const notice = this.#reconnectToEdge(stage)
    void this.#play(stage, experiment, experiment.start, notice)
  }

  #stopExperiment(stage: Stage, experiment: Experiment, stopScript: Script): void {
    const { outage } = experiment
    this.#switchOff(stage, experiment)

    if (outage !== undefined && hasOtherOutage(stage, outage)) {
      void this.#play(stage, SEVERAL_OUTAGES, SEVERAL_OUTAGES.start)
    } else {
      void this.#play(stage, experiment, stopScript)
    }
  }

  /**
   * A click interrupts the current story, which may not yet have done what its switch shows. We
   * then either start its outage ourselves, or turn the switch off again.
   */
  #finishPreviousSwitch(stage: Stage, next: Experiment): void {
    const previous = this.#experiment
    if (previous.outage !== undefined && this.#switchedOn.has(previous)) {
      stage.devices.cut(previous.outage)
    } else if (previous !== next) {
      this.#switchOffIfIneffective(stage)
    }
  }

  /**
   * Ends the outages that keep a user from the edge, because scripts need both users there. Returns
   * a sentence that says so, or undefined if there were none.
   */
  #reconnectToEdge(stage: Stage): string | undefined {
    const obstacles = EXPERIMENTS.filter(
      ({ outage }) =>
        outage !== undefined && outage !== 'direct' && stage.devices.outages.has(outage),
    )
    if (obstacles.length === 0) {
      return undefined
    }

    for (const obstacle of obstacles) {
      this.#switchOff(stage, obstacle)
    }

    const titles = obstacles.map(({ title }) => `“${title}”`).join(' and ')
    return `This needs the edge, so we switched off ${titles}.`
  }

  #switchOff(stage: Stage, experiment: Experiment): void {
    this.#switchedOn.delete(experiment)

    if (experiment.outage !== undefined) {
      stage.devices.restore(experiment.outage)
    } else if (experiment === ADD_PEERS) {
      stage.guests.remove()
    }
  }

  /** Interrupts the current story and starts another. `notice` becomes its first step. */
  async #play(stage: Stage, experiment: Experiment, script: Script, notice?: string) {
    this.#storyAbort.abort()
    this.#storyAbort = new AbortController()

    const story = new Story(this.#storyAbort.signal, this.#onChange)
    this.#experiment = experiment
    this.#story = story

    await story.play(async () => {
      await story.step('Connecting', async () => {
        // With several outages, the users may never connect.
        await story.until(() => experiment === SEVERAL_OUTAGES || isConnected(stage))
        return notice
      })

      return script(stage, story)
    })

    if (this.#story === story) {
      this.#switchOffIfIneffective(stage)
    }
  }

  /** A story can fail, or be interrupted, before its switch has taken effect. */
  #switchOffIfIneffective(stage: Stage): void {
    if (!isInEffect(stage, this.#experiment)) {
      this.#switchedOn.delete(this.#experiment)
      this.#onChange()
    }
  }
}

function hasOtherOutage({ devices }: Stage, outage: Outage): boolean {
  return [...devices.outages].some((other) => other !== outage)
}

function isInEffect(stage: Stage, experiment: Experiment): boolean {
  if (experiment === ADD_PEERS) {
    return stage.guests.areInvited
  }

  return experiment.outage === undefined || stage.devices.outages.has(experiment.outage)
}

function isConnected({ ada, bob }: Stage): boolean {
  return [ada, bob].every(
    ({ room, friend, notes }) =>
      room.state === 'connected' && friend && notes.shared.state === 'connected',
  )
}
