/** Carries many client connections over one socket (wire spec section 3.34; design rules, "Multiplexing"). */

export { Channel } from './channel.ts';
export { Multiplexer } from './multiplexer.ts';
