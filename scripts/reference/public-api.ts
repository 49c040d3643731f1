// Finds the public API in the source: what each entry point of package.json exports, the types that
// those exports mention, and their doc comments. The project has no wildcard exports, so following
// a name through imports and exports needs only the syntax trees.

import { posix } from 'node:path'
import type { Node } from 'typescript/ast'
import * as is from 'typescript/ast/is'
import { read, readJson } from '../repository/repository-files.ts'
import { parse, type Source, walk } from '../repository/source.ts'

export interface Comment {
  readonly text: string
  readonly throws: readonly string[]
  readonly examples: readonly string[]
}

export interface Member {
  readonly name: string
  readonly isMethod: boolean
  /** The member's source, without its comment. */
  readonly code: string
  readonly comment: Comment
  readonly mentions: readonly Declaration[]
}

export interface Declaration {
  readonly name: string
  readonly kind: 'function' | 'constant' | 'class' | 'interface' | 'type'
  /** The source without its comment, and without the body of a function, class or interface. */
  readonly code: string
  readonly comment: Comment
  readonly members: Member[]
  /** The project's types that `code` refers to. */
  readonly mentions: Declaration[]
}

/**
 * The source file of each entry point. `waypost/edge/objects` and `waypost/edge/*` export only
 * classes that applications never call.
 */
export const ENTRY_POINTS: Readonly<Record<string, string>> = Object.fromEntries(
  Object.entries<{ types?: string }>(readJson('package.json').exports).flatMap(
    ([path, { types }]) => {
      if (types === undefined || path.startsWith('./edge/')) {
        return []
      }

      const source =
        path === './edge' ? 'workers/edge.ts' : types.replace(/^.\/dist\/(.+)\.d/, '$1')
      return [[posix.join('waypost', path), source]]
    },
  ),
)

const sources = new Map<string, Source>()
const declarations = new Map<Node, Declaration>()

function sourceAt(path: string): Source {
  const source = sources.get(path) ?? parse({ [path]: read(path) })[0]!
  sources.set(path, source)
  return source
}

/** A name that a file imports, exports or declares. */
type Binding = { name: string; isExported: boolean } & (
  | { node: Node }
  | { path: string; original: string }
)

function bindingsOf({ path: here, tree }: Source): readonly Binding[] {
  return tree.statements.flatMap((node): Binding[] => {
    if (is.isImportDeclaration(node) || is.isExportDeclaration(node)) {
      const from = node.moduleSpecifier?.getText(tree).slice(1, -1)
      const list = is.isImportDeclaration(node)
        ? node.importClause?.namedBindings
        : node.exportClause
      const isNamed = list !== undefined && (is.isNamedImports(list) || is.isNamedExports(list))
      if (!isNamed || from?.startsWith('.') === false) {
        return []
      }

      return [...list.elements].map(({ name, propertyName = name }) => ({
        name: name.text,
        isExported: is.isExportDeclaration(node),
        path: from === undefined ? here : posix.join(here, '..', from),
        original: propertyName.text,
      }))
    }

    const head = /^(export )?(?:declare |async )*(?:function\*?|const|class|interface|type) (\w+)/
    const [, exported, name] = head.exec(node.getText(tree)) ?? []
    return name === undefined ? [] : [{ name, isExported: exported !== undefined, node }]
  })
}

/**
 * Returns the declaration that a name refers to in a file, unless it belongs to the platform or to
 * another package.
 */
function lookUp(path: string, name: string): Declaration | undefined {
  const source = sourceAt(path)
  const binding = bindingsOf(source).find(
    (it) => it.name === name && ('node' in it || it.path !== path || it.original !== name),
  )
  if (binding === undefined) {
    return undefined
  }

  return 'node' in binding
    ? declare(source, binding.node, name)
    : lookUp(binding.path, binding.original)
}

function leadingComment({ text, tree }: Source, node: Node): string {
  const comments = text.slice(node.pos, node.getStart(tree)).match(/\/\*\*[\s\S]*?\*\//g)
  return (comments?.at(-1) ?? '').slice(3, -2).replaceAll(/^ *\* ?/gm, '')
}

function commentOf(source: Source, node: Node): Comment {
  const [text = '', ...tags] = leadingComment(source, node)
    .trim()
    .split(/^(?=@(?:example|throws))/m)
  const tagged = (tag: string) =>
    tags.flatMap((it) => (it.startsWith(tag) ? it.slice(tag.length).trim() : []))

  return { text: text.trim(), throws: tagged('@throws'), examples: tagged('@example') }
}

/** Returns the source of a node up to the position `end`, without its indentation. */
function codeOf({ text, tree }: Source, node: Node, end: number): string {
  const start = node.getStart(tree)
  const indentation = start - text.lastIndexOf('\n', start) - 1
  return text
    .slice(start, end)
    .replaceAll(new RegExp(`\n {${indentation}}`, 'g'), '\n')
    .replace(/^(?:export |declare |async |override )+/, '')
    .trim()
}

function mentionsOf(source: Source, node: Node, end: number): Declaration[] {
  const names = new Set<string>()
  walk(node, (at) => {
    if (at.pos >= end) {
      return
    }

    if (is.isTypeReferenceNode(at)) {
      names.add(at.typeName.getText(source.tree))
    }

    if (is.isExpressionWithTypeArguments(at)) {
      names.add(at.expression.getText(source.tree))
    }
  })

  // A type parameter hides a type of the same name.
  for (const scope of [node, node.parent]) {
    if ('typeParameters' in scope) {
      for (const { name } of (scope.typeParameters ?? []) as { name: { text: string } }[]) {
        names.delete(name.text)
      }
    }
  }

  return [...names]
    .flatMap((name) => lookUp(source.path, name) ?? [])
    .filter((it) => !isHidden(it.comment))
}

/** Returns the kind of a declaration, the position at which its signature ends, and its members. */
function shapeOf(node: Node): [kind: Declaration['kind'], end: number, members?: readonly Node[]] {
  if (is.isFunctionDeclaration(node)) {
    return ['function', node.body?.pos ?? node.end]
  }

  if (is.isInterfaceDeclaration(node)) {
    return ['interface', node.members.pos - 1, [...node.members]]
  }

  if (is.isClassDeclaration(node)) {
    return ['class', node.members.pos - 1, node.members.filter(is.isPropertyDeclaration)]
  }

  if (!is.isVariableStatement(node)) {
    return ['type', node.end]
  }

  const { type, initializer } = node.declarationList.declarations[0]!
  if (initializer && is.isArrowFunction(initializer)) {
    return ['function', initializer.equalsGreaterThanToken.pos]
  }

  return ['constant', type?.end ?? node.end]
}

/**
 * Returns the properties of the objects from which a file derives types with `typeof`, such as a
 * table of defaults.
 */
function propertiesOfTables(source: Source): readonly Node[] {
  const properties: Node[] = []
  const types = source.tree.statements.filter(
    (it) => !is.isVariableStatement(it) && !is.isFunctionDeclaration(it),
  )
  const code = types.map((it) => it.getText(source.tree)).join('\n')
  walk(source.tree, (node, ancestors) => {
    const table = ancestors.find(is.isVariableDeclaration)?.name.getText(source.tree)
    if (is.isPropertyAssignment(node) && code.includes(`typeof ${table}`)) {
      properties.push(node)
    }
  })

  return properties
}

function laterOverloads({ tree }: Source, first: Node, name: string): readonly Node[] {
  return [...tree.statements].filter(
    (node) =>
      node !== first && is.isFunctionDeclaration(node) && node.name?.text === name && !node.body,
  )
}

/**
 * `@hidden` marks what is reachable from an entry point, but meant only for Waypost's own code.
 * `@internal` also removes it from the package's types.
 */
const isHidden = ({ text }: Comment) => /@hidden|@internal/.test(text)

function declare(source: Source, node: Node, name: string): Declaration {
  const known = declarations.get(node)
  if (known) {
    return known
  }

  const [kind, end, members = []] = shapeOf(node)
  const comment = commentOf(source, node)

  // The definition of a type that is derived from a value would tell a reader nothing, so its
  // comment has to describe it.
  const isDerived = kind !== 'function' && /\btypeof\b/.test(codeOf(source, node, end))
  const parts = isDerived || isHidden(comment) ? [] : [node, ...laterOverloads(source, node, name)]
  const endOf = (part: Node) => (part === node ? end : part.end)
  const code = parts.map((part) => codeOf(source, part, endOf(part))).join('\n\n')
  const declaration: Declaration = { name, kind, code, comment, members: [], mentions: [] }

  // Types can refer to each other, so this one is registered before its mentions are followed.
  declarations.set(node, declaration)
  declaration.mentions.push(
    ...new Set(parts.flatMap((part) => mentionsOf(source, part, endOf(part)))),
  )

  const inherited = isDerived && kind === 'interface' ? propertiesOfTables(source) : []
  for (const member of isHidden(comment) ? [] : [...inherited, ...members]) {
    if (isHidden(commentOf(source, member))) {
      continue
    }

    const code = codeOf(source, member, member.end)
    declaration.members.push({
      name: /^(?:readonly )?(\[.+?\]|'.+?'|\w*)/.exec(code)?.[1] ?? '',
      isMethod: is.isMethodSignatureDeclaration(member),
      code,
      comment: commentOf(source, member),
      mentions: mentionsOf(source, member, member.end),
    })
  }

  return declaration
}

/** Returns what an entry point exports, by the exported name. */
export function exportsOf(entryPoint: string): ReadonlyMap<string, Declaration> {
  const path = ENTRY_POINTS[entryPoint]!
  const names = bindingsOf(sourceAt(path)).flatMap(({ name, isExported }) =>
    isExported ? name : [],
  )
  const found = names.map((name) => {
    const declaration = lookUp(path, name)
    if (declaration === undefined) {
      throw new Error(`${entryPoint} exports ${name}, which was not found`)
    }

    if (isHidden(declaration.comment)) {
      throw new Error(`${entryPoint} exports ${name}, which is internal`)
    }

    return [name, declaration] as const
  })

  return new Map(found)
}

/**
 * Returns the given declarations, followed by all the types that they mention directly or
 * indirectly.
 */
export function withMentions(roots: Iterable<Declaration>): ReadonlySet<Declaration> {
  const all = new Set(roots)
  for (const { mentions, members } of all) {
    for (const type of [...mentions, ...members.flatMap((member) => member.mentions)]) {
      all.add(type)
    }
  }

  return all
}

/** Returns everything that the reference documents. */
export function publicApi(): ReadonlySet<Declaration> {
  return withMentions(
    Object.keys(ENTRY_POINTS).flatMap((entryPoint) => [...exportsOf(entryPoint).values()]),
  )
}
