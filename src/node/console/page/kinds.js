/** The build bundles this module, so that the console classifies tables as the server does. */

export { tableClassifier } from '../../../base/sql/virtual-table.ts';
