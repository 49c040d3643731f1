// Simulated members with an agreement and a DAG, on the real client and the real edge. They
// make many decisions over a state of fixed size, so that most of those are pruned.

import { errorCode, type Sdk, startTeam, type Tab, type Team } from '../../sim/clients/team.ts'
import type * as Consensus from './sdk.ts'

/** Of every twenty steps, one sets a key, one is rejected, and the others append to the DAG. */
const STEPS_PER_CYCLE = 20
const KEYS = 5

export type Voter = Awaited<ReturnType<Board['open']>>

export class Board {
  readonly team: Team
  readonly sdk: Sdk & typeof Consensus
  readonly voters: Voter[] = []
  /** How many appends have been confirmed to their authors. */
  confirmed = 0
  /** The keys about which some member's `approve` has been asked. */
  readonly asked = new Set<string>()
  #members: string[] = []
  #steps = 0

  static async start(users = ['ada', 'bob', 'cy', 'dan'], vars = {}): Promise<Board> {
    const team = await startTeam({
      vars: { FEATURES: '*', AGREEMENT_ROOMS: '*', ...vars },
      entries: ['test/features/agreement/sdk.ts'],
    })
    const board = new Board(team)

    const tabs: Tab[] = []
    for (const user of users) {
      const tab = await team.device(user).open()
      await tab.run((waypost) => waypost.room('board').ready)
      tabs.push(tab)
    }

    board.#members = tabs.map(({ waypost }) => waypost.id)
    for (const tab of tabs) {
      board.voters.push(await board.open(tab))
    }

    return board
  }

  private constructor(team: Team) {
    this.team = team
    this.sdk = team.sdk as Sdk & typeof Consensus
  }

  /** The object that stores the agreement at the edge. */
  get log() {
    return [...this.team.edge.objects].find(([key]) => key.startsWith('AGREEMENT_LOGS'))![1]
  }

  openAgreement(tab: Tab) {
    const options = {
      members: this.#members,
      approve: ({ key }: { key: string }) => this.asked.add(key) && key !== 'unpopular',
    }
    return tab.run((waypost) => this.sdk.openAgreement(waypost.room('board'), options).ready)
  }

  /** Opens the agreement, and a DAG that counts its appends. */
  async open(tab: Tab) {
    const agreement = await this.openAgreement(tab)
    const apply = (_: unknown, data: Map<string, number>) =>
      void data.set('count', (data.get('count') ?? 0) + 1)
    const dag = await tab.run(() => this.sdk.openDag(agreement, 'counter', { apply }).ready)

    return { tab, agreement, dag }
  }

  /** Lets the voters take turns to make this many decisions. */
  async decide(count: number, voters: readonly Voter[] = this.voters): Promise<void> {
    for (const end = this.#steps + count; this.#steps < end; this.#steps++) {
      const cycle = Math.floor(this.#steps / STEPS_PER_CYCLE)
      const { tab, agreement, dag } = voters[cycle % voters.length] as Voter
      const step = this.#steps % STEPS_PER_CYCLE

      if (step === 0) {
        await tab.run(() => agreement.propose(`key ${cycle % KEYS}`, cycle))
      } else if (step === 1 && this.voters.length > 1) {
        const code = await errorCode(tab.run(() => agreement.propose('unpopular', cycle)))
        if (code !== 'rejected') {
          throw new Error(`an unpopular proposal ended with '${code}'`)
        }
      } else {
        await tab.run(() => dag.append('one more'))
        this.confirmed++
      }
    }
  }

  /** Resolves to a new peer's agreement, and the bytes that it has downloaded to open it. */
  async admitNewcomer(user: string) {
    const tab = await this.team.device(user).open()
    await tab.run((waypost) => waypost.room('board').ready)

    const downloaded = () => this.team.counts['bytes downloaded'] ?? 0
    const before = downloaded()
    const agreement = await this.openAgreement(tab)
    await this.team.advance(10_000)

    return { tab, agreement, bytes: downloaded() - before }
  }
}
