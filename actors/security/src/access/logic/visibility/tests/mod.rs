mod responses;
mod table;
