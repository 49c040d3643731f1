// The plugins that Stryker loads: our test runner, and the rule that leaves messages for people
// unmutated.

import { Runner, type Selection } from './runner.ts'

/** The part of Babel's `NodePath` that we use. */
interface NodePath {
  readonly type: string
  readonly node: {
    readonly value?: string
    readonly quasis?: readonly { value: { raw: string } }[]
  }
  readonly parent: { readonly callee?: { readonly name?: string } }
}

/**
 * A message is a string that is passed to an error's constructor, or that has at least three words.
 * Protocol labels are not messages.
 */
function shouldIgnore({ type, node, parent }: NodePath): string | undefined {
  if (type !== 'StringLiteral' && type !== 'TemplateLiteral') {
    return undefined
  }

  const text = node.value ?? node.quasis?.map(({ value }) => value.raw).join('x') ?? ''
  const callee = parent.callee?.name ?? ''
  const isMessage =
    !text.startsWith('waypost/') &&
    (/\S \S+ \S/.test(text) || /^(?:Range|Type|Crypto)?Error$/.test(callee))

  return isMessage ? 'This is a message for people.' : undefined
}

const factory = Object.assign(({ inProcess }: { inProcess: Selection }) => new Runner(inProcess), {
  inject: ['options'],
})

export const strykerPlugins = [
  { kind: 'TestRunner', name: 'in-process', factory },
  { kind: 'Ignore', name: 'messages', value: { shouldIgnore } },
]

export const strykerValidationSchema = { properties: { inProcess: { type: 'object' } } }
