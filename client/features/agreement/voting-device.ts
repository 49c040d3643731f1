// A member can have several devices, and the agreement's ledger names the one that may sign its
// votes. Finding out whether that name is ours is asynchronous, so this class remembers the answer.

import type { MemberMachine } from '../../../protocol/features/agreement/member/machine.ts'

interface CheckedDevice {
  readonly name: string
  readonly isThisDevice: boolean
}

export class VotingDevice {
  readonly #member: MemberMachine
  readonly #isThisDevice: (name: string) => Promise<boolean>
  #lastChecked: CheckedDevice | undefined

  constructor(member: MemberMachine, isThisDevice: (name: string) => Promise<boolean>) {
    this.#member = member
    this.#isThisDevice = isThisDevice
  }

  /** The device from which, according to the decisions so far, this member votes. */
  get nameInLedger(): string | undefined {
    return this.#member.ledger.votingDevice(this.#member.self)
  }

  /** The result of the last `check`. Undefined while this peer is not a member who votes. */
  get lastChecked(): CheckedDevice | undefined {
    return this.#lastChecked
  }

  async check(): Promise<void> {
    const name = this.nameInLedger
    if (name === undefined) {
      this.#lastChecked = undefined
    } else if (name !== this.#lastChecked?.name) {
      this.#lastChecked = { name, isThisDevice: await this.#isThisDevice(name) }
    }
  }
}
