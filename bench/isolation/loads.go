package main

var loads []load
