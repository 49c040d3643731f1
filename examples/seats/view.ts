// Draws everything but the graph: the validators, the seats and the results.
import { hasErrorCode } from 'waypost'
import type { FinalVertex, Vertex } from 'waypost/dag'
import { $, el, lookOf } from '../shared/ui.ts'
import { type Booking, type Peer, SEATS } from './peer.ts'

interface Actions {
  book(seat: string): void
  toggle(rival: Peer): void
}

const listNames = (names: readonly string[]) => new Intl.ListFormat('en').format(names)

/** A screen reader would repeat a status whose text is set again. */
function setText(element: Element, text: string): void {
  if (element.textContent !== text) {
    element.textContent = text
  }
}

export class View {
  readonly #you: Peer
  readonly #peers: readonly Peer[]
  readonly #rows = new Map<Peer, HTMLElement>()
  readonly #seats = new Map<string, HTMLButtonElement>()

  constructor(you: Peer, rivals: readonly Peer[], { book, toggle }: Actions) {
    this.#you = you
    this.#peers = [you, ...rivals]

    for (const peer of this.#peers) {
      const copy = el('span', 'copy', ...SEATS.map(() => el('i', '')))
      const label = el('span', 'grow', el('b', '', peer.name), el('small', ''))
      const control = Object.assign(el('input', ''), {
        type: 'checkbox',
        role: 'switch',
        ariaLabel: peer.name,
        onchange: () => toggle(peer),
      })

      copy.role = 'img'
      this.#rows.set(peer, el('li', 'row', copy, label, ...(peer === you ? [] : [control])))
    }

    // A button that is disabled would lose the keyboard's focus.
    for (const seat of SEATS) {
      const button = el('button', 'seat', `${seat} `, el('small', ''))
      button.onclick = () => {
        if (button.ariaDisabled === 'false') {
          $('#yours').textContent = `Your booking of ${seat} is waiting for the vote.`
          book(seat)
        }
      }
      this.#seats.set(seat, button)
    }

    $('#validators').replaceChildren(...this.#rows.values())
    $('#seats').replaceChildren(...this.#seats.values())
  }

  /** `race` is 0 until the first one begins. */
  render(race: number, pending: readonly Vertex<Booking>[]): void {
    const booked = SEATS.length - this.#you.freeSeats(race).length
    const isOver = booked === SEATS.length
    $('#booked').textContent = `${booked} of ${SEATS.length} seats are booked.`
    Object.assign($('#restart'), { disabled: race === 0, className: isOver ? 'primary' : '' })

    this.#showQuorum(race, isOver)
    for (const [peer, row] of this.#rows) {
      this.#showValidator(peer, row, race)
    }

    for (const [seat, button] of this.#seats) {
      const bidders = pending.filter(({ value }) => value.seat === seat).map(({ author }) => author)
      this.#showSeat(button, { race, seat }, bidders)
    }
  }

  clear(): void {
    $('#results').replaceChildren()
    $('#yours').textContent = 'Pick one before the others do.'
  }

  addResult({ author, value, isAccepted }: FinalVertex<Booking>): void {
    const name = this.#nameOf(author)
    const owner = this.#nameOf(this.#you.ownerOf(value))
    const sentence = isAccepted
      ? `${name} got ${value.seat}.`
      : `${name} lost ${value.seat}: ${owner} came first in the order.`

    $('#results').prepend(el('li', isAccepted ? '' : 'muted', sentence))
    if (name === this.#you.name) {
      $('#yours').textContent = sentence
    }
  }

  #nameOf(id: string | undefined): string | undefined {
    return id && this.#peers.find(({ waypost }) => waypost.id === id)?.name
  }

  #showQuorum(race: number, isOver: boolean): void {
    const agreement = this.#you.session?.agreement
    const missing = (agreement?.missing ?? []).flatMap((id) => this.#nameOf(id) ?? []).sort()
    const isHalted = race > 0 && hasErrorCode(agreement?.error, 'too-few-peers')

    let text = 'All four validators are voting. Try switching one off, and then another.'
    if (race === 0) {
      text = 'Connecting four peers…'
    } else if (isHalted) {
      text = `Waiting, because a decision needs three of the four votes. ${listNames(missing)} are off.`
    } else if (isOver) {
      text = 'The race is over, and every seat has exactly one owner. Start a new race.'
    } else if (missing.length > 0) {
      text = `${listNames(missing)} is off. The other three votes are enough, so the race goes on.`
    }

    setText($('#quorum'), text)
    $('#quorum').classList.toggle('halted', isHalted)
  }

  /** Each validator shows its own copy of the data, which falls behind while it is off. */
  #showValidator(peer: Peer, row: HTMLElement, race: number): void {
    const owners = SEATS.map((seat) => this.#nameOf(peer.ownerOf({ race, seat })))
    const booked = SEATS.flatMap((seat, i) => (owners[i] ? `${seat} ${owners[i]}` : []))

    $('.copy', row).ariaLabel = `Seats: ${booked.join(', ') || 'all free'}`
    for (const [i, cell] of row.querySelectorAll('i').entries()) {
      cell.style.background = owners[i] ? lookOf(owners[i]).color : ''
    }

    const dag = peer.session?.dag
    const states = { loading: 'Joining', online: 'On', offline: 'No edge', closed: 'Failed' }
    const state = dag === undefined ? 'Off' : states[dag.state]
    const summary = `${state} · sees ${booked.length} booked`
    $('small', row).textContent = race === 0 ? 'Connecting…' : summary

    const control = row.querySelector('input')
    if (control !== null) {
      Object.assign(control, { checked: race === 0 || dag !== undefined, disabled: race === 0 })
    }
  }

  #showSeat(button: HTMLButtonElement, booking: Booking, bidders: readonly string[]): void {
    const owner = this.#nameOf(this.#you.ownerOf(booking))
    const isWanted = owner === undefined && bidders.length > 0
    const state = owner ?? (isWanted ? 'pending' : 'free')
    const hasOurBid = bidders.some((id) => id === this.#you.waypost.id)

    $('small', button).textContent = state
    button.ariaDisabled = `${booking.race === 0 || owner !== undefined || hasOurBid}`
    button.classList.toggle('pending', isWanted)
    button.classList.toggle('won', owner !== undefined)
    button.style.setProperty('--peer', owner ? lookOf(owner).color : null)
  }
}
