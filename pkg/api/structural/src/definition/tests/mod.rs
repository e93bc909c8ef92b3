mod costs;
mod defaults;
mod estimates;
mod expressions;
mod schemas;
