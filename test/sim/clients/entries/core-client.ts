// The client's functions that simulations of the core call. This file is bundled with the product.

export { getClient } from '../../../../client/runtime/client.ts'
export { connect } from '../../../support/clients/connect.ts'
