// Checks that an object has released its windows, quotas and queue entries.
//
// Most limits are megabytes large, so a leak of a few bytes changes no behaviour within a test, and
// filling each limit after every random case would take too long. We therefore read the accounting
// itself. It is private, and getters for tests would add to the client's download, so we read it
// through Node's inspector, as a debugger would.

import { type Runtime, Session } from 'node:inspector'

/**
 * Lists the fields that must be zero or empty once an object has no work left. A field's name
 * checks that field. An object descends into fields, where `*` stands for all values of a
 * collection.
 *
 * @example
 * const LINK: Resources = ['#pendingAcks', { '#sendingLanes.*': ['#bytesInFlight', 'inFlight'] }]
 */
export type Resources = readonly (string | { readonly [path: string]: Resources })[]

/** Throws if the object still holds one of the resources. */
export function expectReleased(
  owner: object,
  resources: Resources,
  name = owner.constructor.name,
): void {
  const held = stillHeld(owner, resources, name)
  if (held.length > 0) {
    throw new Error(`not released: ${held.join(', ')}`)
  }
}

/** Describes each resource that the object still holds. */
export function stillHeld(owner: object, resources: Resources, name: string): string[] {
  const read = fieldReader(owner)
  const held: string[] = []

  for (const resource of resources) {
    if (typeof resource === 'string') {
      const amount = amountOf(read(resource), `${name}.${resource}`)
      if (amount !== 0) {
        held.push(`${name}.${resource} holds ${amount}`)
      }

      continue
    }

    for (const [path, inner] of Object.entries(resource)) {
      const [field = '', ...rest] = path.split('.')
      const remaining = rest.length === 0 ? inner : [{ [rest.join('.')]: inner }]
      const parts = field === '*' ? valuesOf(owner) : [read(field)]

      // A part that is created on demand holds nothing until then.
      for (const part of parts.filter((each) => each !== undefined)) {
        held.push(...stillHeld(part as object, remaining, `${name}.${field}`))
      }
    }
  }

  return held
}

/** Reads a public or private field. */
export function fieldOf(owner: object, field: string): unknown {
  return fieldReader(owner)(field)
}

function amountOf(value: unknown, name: string): number {
  // An unset field, such as the `wakeAtMs` of a machine without a deadline, holds nothing.
  if (value === undefined) {
    return 0
  }

  const { size, length } = value as { size?: unknown; length?: unknown }
  const amount = size ?? length ?? value
  if (typeof amount !== 'number') {
    throw new TypeError(`${name} is neither a number nor a collection`)
  }

  return amount
}

function valuesOf(collection: object): unknown[] {
  const isBuiltIn = collection instanceof Map || collection instanceof Set
  return isBuiltIn ? [...collection.values()] : Object.values(collection)
}

/** The reader throws for an unknown field, so that renaming a field cannot disable its check. */
function fieldReader(owner: object): (field: string) => unknown {
  let privateFields: object | undefined

  return (field) => {
    let fields = owner

    // The simulator's copy of the product has getters for its private fields.
    if (field.startsWith('#') && !(field in owner)) {
      privateFields ??= privateFieldsOf(owner)
      fields = privateFields
    }

    if (!(field in fields)) {
      throw new TypeError(`${owner.constructor.name} has no field ${field}`)
    }

    return Reflect.get(fields, field)
  }
}

interface InspectorReply {
  readonly result: Runtime.RemoteObject
  readonly privateProperties?: readonly { name: string; value?: Runtime.RemoteObject }[]
}

const session = new Session()
session.connect()

/** A session with our own thread replies synchronously. */
function inspect(method: string, parameters: object): InspectorReply {
  let outcome: unknown = new Error(`the inspector did not reply to ${method}`)
  session.post(method, parameters, (error, reply) => {
    outcome = error ?? reply
  })

  if (outcome instanceof Error) {
    throw outcome
  }

  return outcome as InspectorReply
}

/** The inspector refers to objects by id, so objects pass in and out through this global. */
const EXCHANGE = 'waypostInspected'

function privateFieldsOf(owner: object): object {
  const objectGroup = EXCHANGE
  Reflect.set(globalThis, EXCHANGE, owner)

  try {
    const { objectId } = inspect('Runtime.evaluate', { expression: EXCHANGE, objectGroup }).result
    const { privateProperties = [] } = inspect('Runtime.getProperties', {
      objectId,
      ownProperties: true,
    })
    const fields = privateProperties.filter(({ value }) => value !== undefined)

    inspect('Runtime.callFunctionOn', {
      objectId,
      functionDeclaration: `(...values) => { ${EXCHANGE} = values }`,
      arguments: fields.map(({ value }) => value),
    })

    const values: unknown[] = Reflect.get(globalThis, EXCHANGE)
    return Object.fromEntries(fields.map(({ name }, index) => [name, values[index]]))
  } finally {
    Reflect.deleteProperty(globalThis, EXCHANGE)
    inspect('Runtime.releaseObjectGroup', { objectGroup })
  }
}
