// Tracks which of the playground's switches are on. Each belongs to an *experiment*, and most stand
// for an *outage*, which cuts some connections of the two demo users on the *stage*.
//
// A switch goes on as soon as it is clicked, but its experiment's script causes the effect only
// later. If that script fails or is interrupted, the switch and the stage must be made to agree.

import type { Outage } from './devices.ts'
import { EXPERIMENTS, type Experiment } from './experiments.ts'
import type { Stage } from './stage.ts'

export class Switchboard {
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
