// A room that elects its owner. The result is final, and its proof verifies offline.
import { connect } from 'waypost'
import { openAgreement, verifyDecision } from 'waypost/agreement'

const $ = (selector) => document.querySelector(selector)
const make = (tag, properties) => Object.assign(document.createElement(tag), properties)

// Each tab is a voter of its own, and holds a lock on that voter's name. A new tab takes the first free name, so it replaces a closed one.
const take = (name) =>
  new Promise((resolve) =>
    navigator.locks.request(name, { ifAvailable: true }, (lock) => {
      resolve(lock !== null)
      return lock && new Promise(() => {})
    }),
  )
sessionStorage.voter ??= 'voter-1'
for (let next = 1; !(await take(sessionStorage.voter)); next++) sessionStorage.voter = `voter-${next}`
const waypost = await connect('/edge', { identity: sessionStorage.voter })
const nameOf = (id) => `Voter ${id.slice(5, 9)}${id === waypost.id ? ' (you)' : ''}`

// The invitation names the room and its agreement, so that no other can be slipped in.
const [name, id] = location.hash.slice(1).split('/')
const room = await waypost.join(name || `vote-${crypto.randomUUID()}`)
const present = () => [...new Set([waypost.id, ...room.peers.map((peer) => peer.id)])].sort()
const agreement = await openAgreement(room, { approve, ...(id && { id }) })
location.hash = `${room.name}/${agreement.id}`
for (const link of document.querySelectorAll('.invitation')) link.href = location.href

function approve({ key, value, proposer, signal }) {
  if (key === 'members') return present().every((peer) => value.includes(peer))
  if (key !== 'owner') return false
  const { promise, resolve } = Promise.withResolvers()
  const question = make('li')
  question.append(
    make('span', { textContent: `${nameOf(proposer)} proposes ${nameOf(value)} as owner.` }),
    make('button', { textContent: 'Yes', onclick: () => resolve(true) }),
    make('button', { textContent: 'No', onclick: () => resolve(false) }),
  )
  $('#questions').append(question)
  signal.onabort = () => resolve(false)
  return promise.finally(() => question.remove())
}

async function nominate(peer) {
  $('#status').textContent = 'Waiting for votes …'
  const outcome = agreement.propose('owner', peer, { timeoutMs: 120_000 })
  $('#status').textContent = await outcome.then(
    () => '',
    ({ code, tally, message }) => {
      if (code === 'rejected') return `Rejected, with ${tally.yes.length} for and ${tally.no.length} against.`
      return code === 'timeout' ? `Still waiting for ${tally.missing.map(nameOf).join(', ')}.` : message
    },
  )
}

// Everyone in the room votes. The owner keeps the list, or the first member while the room has none.
let isListing = false
async function listMembers() {
  const keeper = agreement.get('owner')?.value ?? present().find((peer) => agreement.members.includes(peer))
  if (isListing || keeper !== waypost.id || agreement.error) return
  if (present().join() === [...agreement.members].sort().join()) return
  isListing = true
  await agreement.updateMembers(present(), { timeoutMs: 5_000 }).catch(console.warn)
  isListing = false
  setTimeout(listMembers, 500)
}

async function show() {
  listMembers()
  const { members, missing, error } = agreement
  const decision = agreement.get('owner')
  $('#owner').textContent = decision ? `${nameOf(decision.value)} is the owner` : 'No owner yet'
  const needed = Math.floor((2 * members.length) / 3) + 1
  $('#halted').hidden = !error
  $('#reason').textContent =
    error?.code === 'too-few-peers'
      ? `Voting is paused. It takes ${needed} of the ${members.length} voters, and we are waiting for ${missing.map(nameOf).join(', ')}.`
      : error?.message
  $('#watching').hidden = members.includes(waypost.id)
  const rows = members.map((peer) => {
    const row = make('li')
    const disabled = Boolean(error) || !members.includes(waypost.id) || peer === decision?.value
    row.append(
      make('span', { textContent: `${nameOf(peer)}${missing.includes(peer) ? ', away' : ''}` }),
      make('button', {
        textContent: 'Nominate',
        ariaLabel: `Nominate ${nameOf(peer)}`,
        disabled,
        onclick: () => nominate(peer),
      }),
    )
    return row
  })
  $('#people').replaceChildren(...rows)
  if (!decision) return
  const { proof } = decision
  const { number } = await verifyDecision(proof, agreement.id)
  const textContent = `Download the verified proof of decision ${number} (${Math.round(proof.length / 1000)} kB)`
  Object.assign($('#proof'), { textContent, href: URL.createObjectURL(new Blob([proof])), hidden: false })
}

for (const event of ['join', 'leave']) room.on(event, show)
for (const event of ['decision', 'state']) agreement.on(event, show)
show()
