// One peer of the race, with a client of its own. It books a seat by appending to a DAG, and it
// is one of the validators whose votes put all bookings into one final order.
import { createClient, hasErrorCode, type Room } from 'waypost'
import { type Agreement, openAgreement } from 'waypost/agreement'
import { type AppendOptions, type Dag, type DagOptions, openDag } from 'waypost/dag'

export const SEATS = [1, 2, 3, 4].flatMap((row) => [...'ABCD'].map((letter) => row + letter))

export interface Booking {
  /** Each race has its own seats. */
  readonly race: number
  readonly seat: string
}

const keyOf = ({ race, seat }: Booking) => `${race}/${seat}`

/** Every peer applies these rules to the same bookings in the same order, so all get one result. */
const RULES: DagOptions<Booking, string> = {
  validate: ({ value }) => Number.isInteger(value.race) && SEATS.includes(value.seat),
  apply({ author, value }, owners) {
    if (owners.has(keyOf(value))) {
      return false // An earlier booking has taken this seat.
    }

    owners.set(keyOf(value), author)
    return true
  },
}

export interface Session {
  readonly room: Room
  readonly agreement: Agreement
  readonly dag: Dag<Booking, string>
}

export class Peer {
  readonly name: string
  readonly waypost = createClient({ edge: '/edge' })
  /** Undefined while this peer is switched off. */
  session: Session | undefined
  /** The DAG's data when we last saw it, which maps each booked seat to a peer's id. */
  #owners: ReadonlyMap<string, string> = new Map()

  constructor(name: string) {
    this.name = name
  }

  /** Joins the group with these peer ids, and catches up. From then on it votes automatically. */
  switchOn(members: readonly string[], onChange: () => void): Session {
    const room = this.waypost.room(`seats-${members[0]}`)
    const agreement = openAgreement(room, { members })
    const dag = openDag(agreement, 'seats', RULES)

    const update = () => {
      if (dag.state === 'online' || dag.state === 'offline') {
        this.#owners = dag.data
      }

      onChange()
    }
    dag.on('state', update)
    dag.on('final', update)
    dag.on('checkpoint', update)

    this.session = { room, agreement, dag }
    return this.session
  }

  /** Leaves the room, which also closes the agreement and the DAG. */
  async switchOff(): Promise<void> {
    const room = this.session?.room
    this.session = undefined
    await room?.close()
  }

  ownerOf(booking: Booking): string | undefined {
    return this.#owners.get(keyOf(booking))
  }

  freeSeats(race: number): string[] {
    return SEATS.filter((seat) => this.ownerOf({ race, seat }) === undefined)
  }

  /** Waits until the booking has won or lost, or until this peer is switched off. */
  async book(booking: Booking, options: AppendOptions = {}): Promise<void> {
    const dag = this.session?.dag
    if (dag === undefined) {
      return
    }

    const appending = dag.append(booking, options)
    try {
      await appending
    } catch (error) {
      // Too few validators are on. With its id, we can repeat the append without booking twice.
      if (hasErrorCode(error, 'timeout')) {
        return this.book(booking, { id: appending.id })
      }

      // `declined` means that another booking came first. The page learns that from `final`.
      const isSwitchedOff = this.session?.dag !== dag
      if (!hasErrorCode(error, 'declined') && !isSwitchedOff) {
        throw error
      }
    }
  }
}
