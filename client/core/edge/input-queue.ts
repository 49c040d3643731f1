// `MachineRunner` serves state machines that return their effects. This file lets a machine that
// uses callbacks instead, such as `ReconnectingSocket`, share the runner's queue and timer.

import { NEVER } from '../../../protocol/core/base/units.ts'
import { MachineRunner } from '../base/machine-runner.ts'

export type Wake = { readonly kind: 'wake' }
export type InputQueue<Input> = Pick<MachineRunner<Input, never>, 'dispatch' | 'stop'>

/**
 * Returns a queue that passes inputs to `handle` one at a time. An input that is dispatched during
 * `handle` waits for its turn. When the time in `machine.wakeAtMs` comes, `handle` gets a `wake`.
 */
export function createInputQueue<Input>(
  machine: { readonly wakeAtMs: number },
  handle: (input: Input | Wake, nowMs: number) => void,
): InputQueue<Input> {
  const machineWithoutEffects = {
    receive(input: Input | Wake, nowMs: number) {
      handle(input, nowMs)
      return []
    },
    get wakeAtMs() {
      return machine.wakeAtMs === NEVER ? undefined : machine.wakeAtMs
    },
  }

  const performNothing = () => {}
  return new MachineRunner<Input, never>(machineWithoutEffects, performNothing)
}
