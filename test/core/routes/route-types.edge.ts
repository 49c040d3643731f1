// Mistakes in a route that must fail `tsc -b`. Nothing runs this file.

import * as v from 'valibot'
import type { EdgeContext } from '../../../workers/core/feature.ts'
import { type RouteContext, route } from '../../../workers/core/route.ts'
import * as s from '../../../workers/core/schema.ts'

const Item = v.object({ name: v.string(), note: v.optional(v.string()) })
const declaration = {
  summary: 'An example',
  path: { id: s.peerId },
  query: { limit: v.optional(s.count, 10) },
  body: s.json('A name', s.strictObject({ name: v.string() })),
  responses: { 200: s.json('One', Item), 201: s.json('Several', v.array(Item)) },
}

route({
  ...declaration,
  access: 'public',
  handler(c) {
    c.req.valid('param').id satisfies string
    c.req.valid('query').limit satisfies number
    const { name } = c.req.valid('json')

    // @ts-expect-error: a misspelt path parameter
    c.req.valid('param').idd
    // @ts-expect-error: a misspelt query parameter
    c.req.valid('query').limt
    // @ts-expect-error: a parameter that bypasses its schema
    c.req.query('limt')
    // @ts-expect-error: the body has already been read
    c.req.json()
    // @ts-expect-error: a misspelt field of the body
    c.req.valid('json').nme
    // @ts-expect-error: a misspelt field of the response
    c.json({ nme: name })
    // @ts-expect-error: a misspelt optional field
    c.json({ name, noet: '' })
    // @ts-expect-error: the response of another status
    c.json({ name }, 201)
    // @ts-expect-error: an undeclared status
    c.json({ name }, 202)

    return namedHandler(c)
  },
})

function namedHandler(c: RouteContext<typeof declaration>): Response {
  const misspelt = [{ name: '', noet: '' }]
  // @ts-expect-error: a misspelt optional field, nested in a variable
  c.json(misspelt, 201)

  return c.json([{ name: '', note: '' }], 201)
}

route({ ...declaration, access: 'public', handler: namedHandler })
// @ts-expect-error: the handler needs a parameter that the route does not declare
route({ ...declaration, access: 'public', query: { limt: s.count }, handler: namedHandler })
// @ts-expect-error: the handler sends a response that the route does not declare
route({ ...declaration, access: 'public', responses: {}, handler: namedHandler })
// @ts-expect-error: a route must declare its access
route({ ...declaration, handler: namedHandler })

// @ts-expect-error: only a context that knows the route's responses can send JSON
export const unchecked = (c: EdgeContext) => c.json({})
