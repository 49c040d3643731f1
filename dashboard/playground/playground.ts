// The state of the page: whether it has started, which switches are on, and the current story.

import { sleep } from '../../protocol/core/base/promises.ts'
import { addKnownPeers } from '../monitoring/known-peers.ts'
import type { User } from './device/user.ts'
import {
  EXPERIMENTS,
  type Experiment,
  type Script,
  SEVERAL_OUTAGES,
  WELCOME,
} from './experiments.ts'
import { type Outage, openStage, openVisitor, type Stage } from './stage.ts'
import { Story } from './story.ts'
import { acquireStageLock } from './visit.ts'

interface Ready {
  readonly phase: 'ready'
  readonly stage: Stage
  readonly switches: Switchboard
}

type State =
  | { readonly phase: 'starting' }
  | Ready
  /** Ada and Bob are in another tab. */
  | { readonly phase: 'visiting'; readonly visitor: User }
  | { readonly phase: 'stopped'; readonly reason: string }

/** After a reload, the previous page takes a moment to let go of Ada and Bob. */
const RELOAD_MS = 1_000

export class Playground {
  #state: State = { phase: 'starting' }
  #experiment = WELCOME
  #story: Story | undefined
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
    return this.#state.phase === 'ready' && this.#state.switches.isOn(experiment)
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
      await this.#claimStage(signal)
      const stage = await openStage(signal, this.#onChange)
      signal.throwIfAborted()

      for (const user of [stage.ada, stage.bob]) {
        addKnownPeers({ [user.waypost.id]: { name: user.name } })
        this.#stopWhenDisconnected(user, signal)
      }

      const ready: Ready = { phase: 'ready', stage, switches: new Switchboard(stage) }
      this.#state = ready
      void this.#play(ready, WELCOME, WELCOME.script)
    } catch (error) {
      if (!signal.aborted) {
        this.stop(`Ada and Bob could not connect: ${(error as Error).message}`)
      }
    }
  }

  /**
   * Only one tab can run Ada and Bob, so this waits until no other does. If that takes longer than
   * a reload would, this tab joins them as a third user in the meantime.
   */
  async #claimStage(signal: AbortSignal): Promise<void> {
    const visiting = new AbortController()
    void this.#visitOtherTab(visiting.signal)

    try {
      await acquireStageLock(signal)
    } finally {
      visiting.abort()
    }

    this.#state = { phase: 'starting' }
    this.#onChange()
  }

  /**
   * Joins the other tab's Ada and Bob after a short delay, and stays until the signal is aborted.
   */
  async #visitOtherTab(signal: AbortSignal): Promise<void> {
    try {
      await sleep(RELOAD_MS, signal)
      const visitor = await openVisitor(signal, this.#onChange)
      this.#state = { phase: 'visiting', visitor }
      this.#onChange()
    } catch (error) {
      if (!signal.aborted) {
        this.stop(`This tab could not join Ada and Bob: ${(error as Error).message}`)
      }
    }
  }

  #stopWhenDisconnected({ name, room }: User, stageSignal: AbortSignal): void {
    room.on('state', (state, error) => {
      if (state === 'closed' && error !== undefined && !stageSignal.aborted) {
        this.stop(`${name} was disconnected: ${error.message}`)
      }
    })
  }

  stop(reason: string): void {
    this.#storyAbort.abort()
    this.#stageAbort.abort()

    this.#state = { phase: 'stopped', reason }
    this.#experiment = WELCOME
    this.#story = undefined
    this.#onChange()
  }

  /** Handles a click on an experiment's switch or button, and plays the story that follows. */
  toggle(experiment: Experiment): void {
    if (this.#state.phase !== 'ready') {
      return
    }

    const ready = this.#state

    // The click interrupts the current story, whose switch may be on without any effect yet. The
    // switchboard makes that switch and the stage agree.
    const interrupted = this.#experiment
    ready.switches.reconcileInterrupted(interrupted, experiment)

    if (experiment.offScript !== undefined && ready.switches.isOn(experiment)) {
      this.#stopExperiment(ready, experiment, experiment.offScript)
    } else {
      this.#startExperiment(ready, experiment)
    }
  }

  #startExperiment(ready: Ready, experiment: Experiment): void {
    const { stage, switches } = ready
    const { outage } = experiment

    // A button has nothing to turn off, and does not stay on.
    const isSwitch = experiment.offScript !== undefined
    if (isSwitch) {
      switches.turnOn(experiment)
    }

    // Normally the script itself starts the outage, and it assumes that everything else works. If
    // there is another outage already, we cut the connections ourselves and play a general story.
    if (outage !== undefined && switches.hasOutageOtherThan(outage)) {
      stage.devices.cut(outage)
      void this.#play(ready, SEVERAL_OUTAGES, SEVERAL_OUTAGES.script)
      return
    }

    // Scripts need both users at the edge, so we switch off the outages that keep them from it.
    const switchedOff = switches.reconnectToEdge()
    const titles = switchedOff.map(({ title }) => `“${title}”`)
    const notice =
      titles.length > 0
        ? `This needs the edge, so we switched off ${titles.join(' and ')}.`
        : undefined
    void this.#play(ready, experiment, experiment.script, notice)
  }

  #stopExperiment(ready: Ready, experiment: Experiment, offScript: Script): void {
    const { outage } = experiment
    ready.switches.turnOff(experiment)

    if (outage !== undefined && ready.switches.hasOutageOtherThan(outage)) {
      void this.#play(ready, SEVERAL_OUTAGES, SEVERAL_OUTAGES.script)
    } else {
      void this.#play(ready, experiment, offScript)
    }
  }

  /** Interrupts the current story and starts another. `notice` becomes its first step. */
  async #play({ stage, switches }: Ready, experiment: Experiment, script: Script, notice?: string) {
    this.#storyAbort.abort()
    this.#storyAbort = new AbortController()

    const story = new Story(this.#storyAbort.signal, this.#onChange)
    this.#experiment = experiment
    this.#story = story

    await story.play(async () => {
      await story.step('Connecting', async () => {
        await story.until(() => experiment.runsWhileDisconnected === true || isConnected(stage))
        return notice
      })

      return script(stage, story)
    })

    if (this.#story === story) {
      // If the script has failed before it had any effect, its switch must not stay on.
      switches.turnOffIfIneffective(experiment)
      this.#onChange()
    }
  }
}

/** Returns true if both users are in the room, see each other (as `friend`), and have the notes. */
function isConnected({ ada, bob }: Stage): boolean {
  return [ada, bob].every(
    ({ room, friend, notes }) =>
      room.state === 'online' && friend && notes.shared.state === 'online',
  )
}

// ---- the switches -------------------------------------------------------------------------------
//
// A switch goes on as soon as it is clicked, but its experiment's script causes the effect only
// later. If that script fails or is interrupted, the switch and the stage must be made to agree.

class Switchboard {
  readonly #stage: Stage
  readonly #switchedOn = new Set<Experiment>()

  constructor(stage: Stage) {
    this.#stage = stage
  }

  isOn(experiment: Experiment): boolean {
    return this.#switchedOn.has(experiment)
  }

  turnOn(experiment: Experiment): void {
    this.#switchedOn.add(experiment)
  }

  /** Turns the switch off, and undoes its effect. */
  turnOff(experiment: Experiment): void {
    this.#switchedOn.delete(experiment)
    experiment.effect?.undo(this.#stage)

    if (experiment.outage !== undefined) {
      this.#stage.devices.restore(experiment.outage)
    }
  }

  /** Call this when an experiment's script has ended. It may have failed before its effect. */
  turnOffIfIneffective(experiment: Experiment): void {
    const { outage, effect } = experiment
    const lacksOutage = outage !== undefined && !this.#stage.devices.outages.has(outage)
    const lacksEffect = effect !== undefined && !effect.isPresent(this.#stage)

    if (lacksOutage || lacksEffect) {
      this.#switchedOn.delete(experiment)
    }
  }

  /** Call this when a click interrupts the script of an experiment, which may be the same one. */
  reconcileInterrupted(experiment: Experiment, clicked: Experiment): void {
    // We can start an outage without the script.
    if (experiment.outage !== undefined && this.isOn(experiment)) {
      this.#stage.devices.cut(experiment.outage)
      return
    }

    // A second click on a switch must still find it on, so that the click turns it off.
    if (experiment !== clicked) {
      this.turnOffIfIneffective(experiment)
    }
  }

  hasOutageOtherThan(outage: Outage): boolean {
    return [...this.#stage.devices.outages].some((other) => other !== outage)
  }

  /** Ends the outages that keep a user from the edge, and returns their experiments. */
  reconnectToEdge(): Experiment[] {
    const { outages } = this.#stage.devices
    const obstacles = EXPERIMENTS.filter(
      ({ outage }) => outage !== undefined && outage !== 'direct' && outages.has(outage),
    )

    for (const obstacle of obstacles) {
      this.turnOff(obstacle)
    }

    return obstacles
  }
}
